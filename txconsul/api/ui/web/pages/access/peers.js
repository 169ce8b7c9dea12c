// Peered clusters: their state, and the services that are exported to them and imported from them.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url, write } from "../../data/api.js";
import { statusOf } from "../../health.js";
import { Filters, List, byText, select } from "../../list.js";
import { useLive } from "../../data/live.js";
import { homeDatacenter } from "../../options.js";
import { Empty, Facts, Heading, IsLastKnown, Loaded, Nothing, Pairs, Status, Tabs, plural } from "../../parts.js";
import { address, go, serviceAddress, useRoute } from "../../router.js";
import { loadStyles } from "../../styles.js";
import { Ago, dateOf } from "../../time.js";
import { LoadedOrAdvice, adviceFor } from "./advice.js";
import { EnterToken, MakeToken, PEERING_WRITE } from "./peer_dialogs.js";
import { Problem, STATES, ShortProblem, State, dials, useStreamJobs } from "./peer_state.js";

await loadStyles("access");

const POLLED = { polls: true, every: 2 }; // the state of a stream does not wake a blocking query
const byName = byText((item) => item.Name);
const isActive = (peering) => peering.State === "ACTIVE";
const isEnded = (peering) => ["TERMINATED", "DELETING"].includes(peering.State);

const STATE_OPTIONS = Object.keys(STATES).map((state) => [
  state.toLowerCase(),
  state[0] + state.slice(1).toLowerCase(),
]);
const PEERS = {
  choices: [
    {
      name: "state",
      label: "State",
      options: [["", "Any state"], ...STATE_OPTIONS],
      test: (peering, state) => peering.State.toLowerCase() === state,
    },
  ],
  search: { Name: (peering) => peering.Name, ID: (peering) => peering.ID },
  orders: { State: (a, b) => isActive(a) - isActive(b), Name: byName },
};
const SERVICES = {
  search: { Name: (service) => service.Name, Tags: (service) => service.Tags },
  orders: { Name: byName },
};

// A list with its search. row: the markup of an item.
function Searchable({ items, description, placeholder, row }) {
  const matching = select(items, useRoute().query, description);
  return html`<${Filters} placeholder=${placeholder} ...${description} count=${matching.length} />
    ${matching.length ? html`<${List} items=${matching} row=${row} />` : html`<${Nothing} title="Nothing matches">Change the search.<//>`}`;
}

// The API has the peers of the agent's own datacenter, whichever one a request names.
const Elsewhere = ({ dc }) => html`<${Heading} title="Peers" />
  <${Empty} title=${`The peers of ${dc} are not known here`}>This agent is in ${homeDatacenter}. Open the page of an
    agent in ${dc}, or <a href=${address(homeDatacenter, "peers")}>see the peers of ${homeDatacenter}</a>.<//>`;

const Shared = ({ status }) => html`<div class="soft">
  ${plural(status?.ImportedServices?.length || 0, "imported service")} ·${" "}
  ${plural(status?.ExportedServices?.length || 0, "exported service")}</div>`;

function PeerList({ dc, peerings }) {
  const problemOf = useStreamJobs(dc, peerings);
  const row = (peering) => html`<li key=${peering.ID}><a class="row peer" href=${address(dc, "peers", peering.Name)}>
    <${State} peering=${peering} />
    <div><strong>${peering.Name}</strong><div class="soft">${peering.Remote?.Datacenter && `datacenter ${peering.Remote.Datacenter}`}</div></div>
    <div>${
      isActive(peering)
        ? html`<${Shared} status=${peering.StreamStatus} />`
        : html`<${ShortProblem} peering=${peering} ...${problemOf(peering)} />`
    }</div></a></li>`;
  return html`<${Searchable} items=${peerings} description=${PEERS} placeholder="Search peers" row=${row} />`;
}

export function Peers({ dc }) {
  const peers = useLive(dc === homeDatacenter && "/v1/peerings", POLLED);
  if (dc !== homeDatacenter) return html`<${Elsewhere} dc=${dc} />`;
  const none = html`<${Nothing} title="No peers">Peered clusters can use each other's services. Make a token
    in one of them, and enter it in the other.<//>`;
  const unavailable = adviceFor(peers.error)?.text;
  const count = peers.data?.length;
  return html`<${Heading} title="Peers" note=${count > 0 && plural(count, "peer")}>
      <${EnterToken} dc=${dc} unavailable=${unavailable}>Enter a token<//>
      <${MakeToken} dc=${dc} kind="main" unavailable=${unavailable}>Make a token<//><//>
    <${LoadedOrAdvice} of=${peers} what="Peers">${(all) => (all?.length ? html`<${PeerList} dc=${dc} peerings=${all} />` : none)}<//>`;
}

// path: of the API. none: why there may be none. row: the markup of a service.
function Services({ path, none, row }) {
  const result = useLive(path);
  return html`<${Loaded} of=${result} what="The services">${(all) =>
    all?.length
      ? html`<${Searchable} items=${all} description=${SERVICES} placeholder="Search services" row=${row} />`
      : html`<${Nothing} result=${result} title="No services">${none}<//>`}<//>`;
}

function Imported({ dc, peering }) {
  const row = (service) => html`<li key=${service.Name}>
    <a class="row peer" href=${serviceAddress(peering.Name, dc, service.Name, "instances")}>
      <${IsLastKnown.Provider} value=${!isActive(peering)}><${Status} status=${statusOf(service)} /><//>
      <strong>${service.Name}</strong><div class="soft">${plural(service.InstanceCount || 0, "instance")}</div></a></li>`;
  return html`<${Services} path=${url`/v1/internal/ui/services?dc=${dc}&peer=${peering.Name}`} row=${row}
    none="The other cluster exports them with a config entry of the kind exported-services." />`;
}

function Exported({ dc, peering }) {
  const row = ({ Name }) => html`<li key=${Name}>
    <a class="row" href=${serviceAddress("", dc, Name, "instances")}><strong>${Name}</strong></a></li>`;
  return html`<${Services} path=${url`/v1/internal/ui/exported-services?dc=${dc}&peer=${peering.Name}`} row=${row}
    none="A config entry of the kind exported-services exports them." />`;
}

const Addresses = ({ peering }) =>
  dials(peering)
    ? html`<ul class="list">${peering.PeerServerAddresses.map((one) => html`<li class="row"><code>${one}</code></li>`)}</ul>`
    : html`<${Empty} title="No addresses">The other cluster connects to this one.<//>`;

// By the last part of the address: [text, component].
const TABS = {
  "imported-services": ["Imported services", Imported],
  "exported-services": ["Exported services", Exported],
  addresses: ["Server addresses", Addresses],
};

// The first one comes 15 seconds after the stream has started.
const Heartbeat = ({ peering, time }) =>
  isActive(peering) && !dateOf(time) ? "none yet" : html`<${Ago} time=${time} />`;

function Details({ dc, peering, tab }) {
  const { Name, StreamStatus: stream, Remote, Meta } = peering;
  const problem = useStreamJobs(dc, [peering])(peering);
  const at = Object.hasOwn(TABS, tab) ? tab : "imported-services";
  const tabs = Object.entries(TABS).map(([name, [text]]) => [name, address(dc, "peers", Name, name), text]);
  return html`<${Problem} peering=${peering} ...${problem} />
    <${Facts} across facts=${[
      ["State", html`<${State} peering=${peering} />`],
      ["Datacenter", Remote?.Datacenter],
      ["Connection", dials(peering) ? `from here to ${Name}` : `from ${Name} to here`],
      ["Last heartbeat", html`<${Heartbeat} peering=${peering} time=${stream?.LastHeartbeat} />`],
      ["Last received", html`<${Ago} time=${stream?.LastReceive} />`],
      ["Last sent", html`<${Ago} time=${stream?.LastSend} />`],
    ]} />
    <${Tabs} tabs=${tabs} at=${at} /><${TABS[at][1]} dc=${dc} peering=${peering} />
    <${Pairs} title="Metadata" pairs=${Meta} />`;
}

function PeerActions({ dc, peering }) {
  const end = async () => {
    await write("DELETE", url`/v1/peering/${peering.Name}`);
    go(address(dc, "peers"));
  };
  const [Renew, text] = dials(peering) ? [EnterToken, "Enter a new token"] : [MakeToken, "Make a new token"];
  const consequence = "Neither cluster can then use the other's services. To peer again, you need a new token.";
  return html`<${Renew} dc=${dc} peering=${peering} unavailable=${isEnded(peering) && "The peering has ended."}>${text}<//>
    <${Action} dc=${dc} kind="danger" needs=${PEERING_WRITE} run=${end} done="The peering ends."
      question=${[`End the peering with ${peering.Name}?`, consequence, "End the peering"]}>End the peering<//>`;
}

export function Peer({ dc, name, tab }) {
  const result = useLive(dc === homeDatacenter && url`/v1/peering/${name}`, POLLED);
  if (dc !== homeDatacenter) return html`<${Elsewhere} dc=${dc} />`;
  const missing = html`<${Empty} title="There is no such peer"><a href=${address(dc, "peers")}>See all peers</a><//>`;
  return html`<${Heading} title=${name} trail=${[["Peers", address(dc, "peers")]]}>
      ${result.data && html`<${PeerActions} dc=${dc} peering=${result.data} />`}<//>
    <${LoadedOrAdvice} of=${result} what="The peer">${(peering) =>
      peering ? html`<${Details} dc=${dc} peering=${peering} tab=${tab} />` : missing}<//>`;
}
