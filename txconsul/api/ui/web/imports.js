// What is imported from a peer keeps its last known state while the peering does not work.
import { html } from "./vendor/preact-htm.js";
import { useLive } from "./data/live.js";
import { homeDatacenter } from "./options.js";
import { IsLastKnown } from "./parts.js";
import { address } from "./router.js";

const POLLED = { polls: true, every: 3 }; // the state of a stream does not wake a blocking query

// items: services or nodes. The result is {broken, isUnknown, isLoading, stale}: the names of their peers that are not
// connected, whether that cannot be read, whether it is still being read, and whether any of these is the case.
export function useImports(dc, items) {
  const peers = new Set(items.map((item) => item.PeerName).filter(Boolean));
  const isHome = dc === homeDatacenter; // the API has no other datacenter's peers
  const { data, error } = useLive(isHome && peers.size > 0 && "/v1/peerings", POLLED);
  const broken = (data || [])
    .filter(({ Name, State }) => peers.has(Name) && State !== "ACTIVE")
    .map(({ Name }) => Name);
  const isUnknown = peers.size > 0 && (!isHome || Boolean(error));
  const isLoading = peers.size > 0 && !isUnknown && data === undefined;
  return { broken, isUnknown, isLoading, stale: isUnknown || isLoading || broken.length > 0 };
}

// imports: of useImports. The div is always there, so that Preact keeps what follows in its place.
export function ImportsNote({ dc, imports: { broken, isUnknown } }) {
  const cause = dc === homeDatacenter ? "To see that, you need peering:read." : `Only an agent in ${dc} can tell that.`;
  const unknown = html`<p class="soft below">What is imported is old if its peer is not connected. ${cause}</p>`;
  const note = (peer) => html`<p class="note warning" key=${peer}><span>The peer${" "}
    <a href=${address(dc, "peers", peer)}>${peer}</a> is not connected. What it exports has its last known state.</span></p>`;
  return html`<div>${isUnknown ? unknown : broken.map(note)}</div>`;
}

// A part of a page about one item, which is of this cluster if the peer is empty. imports: of useImports.
export const OfPeer = ({ imports, peer, children }) =>
  html`<${IsLastKnown.Provider} value=${peer && imports.isLoading ? "loading" : imports.broken.includes(peer)}>${children}<//>`;
