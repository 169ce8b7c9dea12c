// The config entries of all kinds.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url } from "../../data/api.js";
import { Filters, List, byText, select } from "../../list.js";
import { useLive } from "../../data/live.js";
import { KINDS, RESOURCES, nameOfEntry } from "./entry_kinds.js";
import { Heading, Loaded, Nothing, plural } from "../../parts.js";
import { useAnyWrite } from "../../data/permission_checks.js";
import { address, go, useRoute } from "../../router.js";
import { loadStyles } from "../../styles.js";

await loadStyles("mesh");

const counted = (items, singular) => {
  const count = Object.keys(items || {}).length;
  return count > 0 && plural(count, singular);
};

// The rates of the two kinds that limit requests to servers.
function limitsOf({ Kind, Config, Mode, ReadRate, WriteRate }) {
  const rates = (named) => Object.entries(named).map(([name, rate]) => typeof rate === "number" && `${rate} ${name}`);
  if (Kind === "control-plane-request-limit")
    return [Mode, ...rates({ "reads/s": ReadRate || null, "writes/s": WriteRate || null })];
  if (Kind !== "rate-limit") return [];
  if (!Config?.priority) return ["no effect without priority"];
  return rates({
    "reads/s": Config.readRate,
    "writes/s": Config.writeRate,
    "reads/s of a token": Config.tokenReadRate,
    "writes/s of a token": Config.tokenWriteRate,
  });
}

// The main facts of an entry, of whichever kind.
function summaryOf(entry) {
  const protocol = entry.Protocol || entry.Config?.protocol;
  const redirect = entry.Redirect && Object.values(entry.Redirect).join(", ");
  return [
    protocol && `protocol ${protocol}`,
    counted(entry.Routes, "route"),
    entry.Splits?.map((split) => `${split.Weight || 0}% ${split.ServiceSubset || split.Service || entry.Name}`).join(
      ", ",
    ),
    counted(entry.Subsets, "subset"),
    redirect && `redirects to ${redirect}`,
    entry.Failover && "failover",
    entry.ConnectTimeout && `connect timeout ${entry.ConnectTimeout}`,
    entry.RequestTimeout && `request timeout ${entry.RequestTimeout}`,
    counted(entry.Sources, "source"),
    counted(entry.Listeners, "listener"),
    counted(entry.Rules, "rule"),
    counted(entry.Services, "service"),
    entry.Issuer,
    ...limitsOf(entry),
  ]
    .filter(Boolean)
    .join(" · ");
}

// The servers say whether a gateway has accepted its routes and certificates.
const problemOf = (entry) =>
  entry.Status?.Conditions?.find(({ Type, Status }) =>
    Type === "Conflicted" ? Status === "True" : Status === "False",
  );

function Row({ dc, entry }) {
  const problem = problemOf(entry);
  return html`<li><a class="row config-entry" href=${address(dc, "config", entry.Kind, nameOfEntry(entry))}>
    <strong>${nameOfEntry(entry)}</strong><span><span class="tag">${entry.Kind}</span></span>
    <span class="soft">${summaryOf(entry)}
      ${problem && html`<span class="target-health critical">${problem.Message || problem.Reason}</span>`}</span></a></li>`;
}

const KIND_NAMES = [...KINDS.keys()];
const LIST = {
  choices: [
    {
      name: "kind",
      label: "Kind",
      options: [["", "Any kind"], ...KIND_NAMES.map((kind) => [kind, kind])],
      test: (entry, kind) => entry.Kind === kind,
    },
  ],
  search: { Name: nameOfEntry, Kind: (entry) => entry.Kind },
  orders: { Name: byText(nameOfEntry), Kind: (a, b) => KIND_NAMES.indexOf(a.Kind) - KIND_NAMES.indexOf(b.Kind) },
};

function Entries({ dc, all, matching, result }) {
  if (!all.length)
    return html`<${Nothing} result=${result} title="No config entries">They set the protocols, routes, intentions and
      ${" "}gateways of the service mesh.<//>`;
  if (!matching.length)
    return html`<${Nothing} result=${result} title="No entry matches">Change the search or the kind.<//>`;
  const row = (entry) => html`<${Row} key=${`${entry.Kind} ${entry.Name}`} dc=${dc} entry=${entry} />`;
  return html`<${List} items=${matching} row=${row} />
    ${result.filtered && html`<p class="soft below">Entries that you may not read are left out.</p>`}`;
}

export function ConfigEntries({ dc }) {
  const { query } = useRoute();
  const result = useLive(url`/v1/config/?dc=${dc}`); // all kinds in one blocking query
  const create = address(dc, "config", "create") + (query.kind ? url`?kind=${query.kind}` : "");
  const { missing } = useAnyWrite(dc, RESOURCES);
  const count = result.data?.length > 0 && plural(result.data.length, "entry", "entries");
  const matching = select(result.data || [], query, LIST);
  const entries = (all) => html`<${Entries} dc=${dc} all=${all || []} matching=${matching} result=${result} />`;
  return html`<${Heading} title="Config entries" note=${count}>
      <${Action} dc=${dc} kind="main" unavailable=${missing} run=${() => go(create)}>New entry<//><//>
    <${Filters} placeholder="Name or kind" ...${LIST} count=${result.data && matching.length} />
    <${Loaded} of=${result} what="Config entries">${entries}<//>`;
}
