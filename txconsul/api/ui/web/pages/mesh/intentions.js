// Intentions, in the order in which they apply.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url } from "../../data/api.js";
import { Filters, List, byText, select } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Conditions } from "./conditions.js";
import { Heading, Loaded, Nothing, plural } from "../../parts.js";
import { useAnyWrite } from "../../data/permission_checks.js";
import { address, go, useRoute } from "../../router.js";
import { loadStyles } from "../../styles.js";

await loadStyles("mesh");

export const nameOf = (name) => (name === "*" ? "all services" : name);
export const sourceOf = (name, peer) => nameOf(name) + (peer ? ` of ${peer}` : "");
export const accessOf = (intention) => intention.Action || "app-aware";

const bySource = byText((intention) => intention.SourceName);
const byDestination = byText((intention) => intention.DestinationName);

// The searched properties have the names of Consul's bookmarks. The order is always the one in which intentions apply.
const LIST = {
  choices: [
    {
      name: "access",
      label: "Access",
      options: [
        ["", "Any access"],
        ["allow", "Allow"],
        ["deny", "Deny"],
        ["app-aware", "By request"],
      ],
      test: (intention, access) => accessOf(intention) === access,
    },
  ],
  search: {
    SourceName: (intention) => [intention.SourceName, intention.SourcePeer],
    DestinationName: (intention) => intention.DestinationName,
    Description: (intention) => intention.Description,
  },
  orders: { byPrecedence: (a, b) => b.Precedence - a.Precedence, byDestination, bySource },
};

// Consul's UI names an intention by partition, namespace and name of both ends.
export const idOf = (intention) =>
  [
    intention.SourcePeer ? `peer:${intention.SourcePeer}` : "default",
    "default",
    intention.SourceName,
    "default",
    "default",
    intention.DestinationName,
  ].join(":");

// The ends in such an ID; null if it is none. A name may have colons too.
export function endsOf(id) {
  const [, peer = "", source, destination] =
    /^(?:peer:([^:]+)|default):default:(.+):default:default:(.+)$/.exec(id) || [];
  return source ? { peer, source, destination } : null;
}

export const Access = ({ access }) => html`<span class=${`state ${
  { allow: "allow", deny: "critical" }[access] || "warning app-aware"
}`}>
  ${access === "app-aware" ? "by request" : access}</span>`;

export const PermissionList = ({ permissions }) =>
  (permissions || []).map(
    ({ Action: action, HTTP: http, JWT: jwt }) => html`<div class="permission-line">
      <strong class=${action === "allow" ? "passing" : "critical"}>${action}</strong>
      <${Conditions} http=${http} jwt=${jwt} /></div>`,
  );

function Row({ dc, intention }) {
  const { SourceName: source, SourcePeer: peer, DestinationName: destination, JWT: jwt } = intention;
  return html`<li><a class="row service intention" href=${address(dc, "intentions", idOf(intention))}>
    <${Access} access=${accessOf(intention)} />
    <div class="name"><strong>${nameOf(source)}</strong><span class="soft">${peer && ` of ${peer}`} → </span>
      <strong>${nameOf(destination)}</strong></div>
    <div>${intention.Description && html`<div class="soft">${intention.Description}</div>`}
      <${PermissionList} permissions=${intention.Permissions} />
      ${jwt && html`<div class="permission-line"><strong>only if</strong><${Conditions} jwt=${jwt} /></div>`}
    </div></a></li>`;
}

// A source at a peer is another service than the one of its name here.
const appliesTo = (service, { SourceName, SourcePeer, DestinationName }) =>
  [service, "*"].includes(DestinationName) || (!SourcePeer && [service, "*"].includes(SourceName));

function Rows({ dc, all, matching, result }) {
  if (!all.length)
    return html`<${Nothing} result=${result} title="No intentions">They say which services may connect to which.
      ${" "}Without one, the default policy decides.<//>`;
  if (!matching.length)
    return html`<${Nothing} result=${result} title="No intention matches">Change the search or the filter.<//>`;
  const row = (intention) => html`<${Row} key=${idOf(intention)} dc=${dc} intention=${intention} />`;
  return html`<${List} items=${matching} row=${row} />
    <p class="soft below">The first one that fits a connection decides.
      ${result.filtered && " Intentions that you may not read are left out."}</p>`;
}

const useIntentions = (dc) => useLive(url`/v1/connect/intentions?dc=${dc}`);

// service: only those of this service.
export function IntentionList({ dc, service }) {
  const result = useIntentions(dc);
  const create = html`<${Action} dc=${dc} needs=${[["intention", "write", service]]}
    run=${() => go(address(dc, "intentions", "create") + url`?destination=${service}`)}>New intention<//>`;
  const all = (result.data || []).filter((intention) => !service || appliesTo(service, intention));
  const matching = select(all, useRoute().query, LIST);
  const rows = () => html`<${Rows} dc=${dc} result=${result} all=${all} matching=${matching} />`;
  return html`<div class="intention-tools">
      <${Filters} placeholder="Source, destination or description" ...${LIST} count=${result.data && matching.length} />
      ${service && create}</div>
    <${Loaded} of=${result} what="Intentions">${rows}<//>`;
}

export function Intentions({ dc }) {
  const count = useIntentions(dc).data?.length;
  const { missing } = useAnyWrite(dc, ["intention"]);
  return html`<${Heading} title="Intentions" note=${count > 0 && plural(count, "intention")}>
      <${Action} dc=${dc} kind="main" unavailable=${missing}
        run=${() => go(address(dc, "intentions", "create"))}>New intention<//><//>
    <${IntentionList} dc=${dc} />`;
}
