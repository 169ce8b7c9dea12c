// Who has really called a service, and whom a change of intentions would cut off.
import { html } from "../../vendor/preact-htm.js";
import { read, url, write } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Ago, Elapsed } from "../../time.js";
import { readEntry } from "./entry_requests.js";
import { formatExactly } from "./exact_json.js";

const KIND = "service-intentions";
const NAMES_MAX = 8;
// A dialog does not wait long for a datacenter.
const BRIEFLY = { seconds: 3, isStrict: true, changes: false };
const NOT_KNOWN = "Not all callers are known.";

const isComplete = ({ Since, Gaps }) => Boolean(Since) && !Gaps.length;

function callerOf({ Source, SourcePeer, SourceDatacenter }, dc) {
  if (SourcePeer) return `${Source} of ${SourcePeer}`;
  return SourceDatacenter && SourceDatacenter !== dc ? `${Source} in ${SourceDatacenter}` : Source;
}

function listed(names) {
  const all = [...new Set(names)];
  return all.slice(0, NAMES_MAX).join(", ") + (all.length > NAMES_MAX ? ` and ${all.length - NAMES_MAX} more` : "");
}

// Resolves to the first page of each datacenter, since intentions apply in all. One that fails is null.
async function pagesOf(entry) {
  const body = formatExactly({ Entries: [entry] });
  const ask = (dc) => write("POST", url`/v1/txconsul/mesh/calls?dc=${dc}`, body, BRIEFLY).catch(() => null);
  return Promise.all((await read("/v1/catalog/datacenters", BRIEFLY)).map(ask));
}

// entry: a whole service-intentions entry, or a promise of it. Without Sources, it stands for a deletion.
// Resolves to {text, cutsOff}, and never fails.
export async function rehearseEntry(dc, entry) {
  const pages = await Promise.resolve(entry)
    .then(pagesOf)
    .catch(() => [null]);
  const calls = pages.flatMap((page) => page?.Calls || []);
  const sentence = (effect, start) => {
    const pairs = calls
      .filter((call) => call.Effect === effect)
      .map((call) => `${callerOf(call, dc)} → ${call.Destination}`);
    return pairs.length > 0 && `${start} ${listed(pairs)}.`;
  };
  const records = pages.flatMap((page) => page?.Destinations || []).filter((one) => one.Instances || one.Since);
  const isKnown =
    pages.every((page) => page && !page.Hidden && !page.Next) && records.length && records.every(isComplete);
  const sentences = [
    sentence("denied", "This cuts off"),
    sentence("depends", "Depending on their requests, this may cut off"),
    isKnown ? !calls.length && "It cuts off no caller that was seen." : NOT_KNOWN,
  ];
  return { text: sentences.filter(Boolean).join(" "), cutsOff: calls.length > 0 };
}

// The same for one intention. rule: null for a deletion.
export function rehearseIntention(dc, { peer, source, destination }, rule) {
  const changed = (stored) => {
    const others = (stored?.Sources || []).filter((one) => one.Name !== source || (one.Peer || "") !== peer);
    return {
      Name: destination,
      ...stored,
      Sources: rule ? [...others, { Name: source, Peer: peer, ...rule }] : others,
    };
  };
  return rehearseEntry(dc, readEntry(dc, KIND, destination).then(changed));
}

// Returns noteOf, a function that gives a downstream's last call, and a summary with the other callers and the gaps.
// name: empty for a service that has no callers of its own, such as a gateway.
export function useObserved(dc, name, downstreams) {
  const { data } = useLive(name && url`/v1/txconsul/mesh/calls?dc=${dc}&destination=${name}`, { polls: true });
  const [calls, record] = [data?.Calls || [], data?.Destinations[0]];
  const keyOf = (...parts) => JSON.stringify(parts);
  const ofService = ({ Name, Peer, Datacenter }) => keyOf(Name, Peer || "", Peer ? "" : Datacenter || dc);
  const bySource = Map.groupBy(calls, ({ Source, SourcePeer, SourceDatacenter }) =>
    keyOf(Source, SourcePeer || "", SourcePeer ? "" : SourceDatacenter),
  );
  const noteOf = (service) => {
    const [last] = (bySource.get(ofService(service)) || []).toSorted((a, b) => b.LastSeen.localeCompare(a.LastSeen));
    if (last) return html`${last.Allowed ? "called" : "was denied"} <${Ago} time=${last.LastSeen} />`;
    return record && isComplete(record) && html`no call seen for <${Elapsed} time=${record.Since} />`;
  };
  const registered = new Set(downstreams.map(ofService));
  const others = [...bySource].flatMap(([key, rows]) => (registered.has(key) ? [] : rows));
  const names = others.map((call) => callerOf(call, dc) + (call.Allowed ? "" : " (denied)"));
  const summary = html`${names.length > 0 && html`<p class="soft below">Also seen calling: ${listed(names)}.</p>`}
    ${record?.Gaps.length > 0 && html`<p class="soft below">Calls are not known for ${record.Gaps.join("; ")}.</p>`}`;
  return { noteOf, summary };
}
