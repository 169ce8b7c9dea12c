// One node: checks, services, lock sessions, round-trip times, metadata.
import { html, useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { ServiceHealth, Since, Status } from "../../health.js";
import { agentState, ownChecks, proportions, useInstancesOfNode } from "../../instances.js";
import { useUnseen } from "../../data/diagnosis.js";
import { useLive } from "../../data/live.js";
import { useGoneAgents, useVersions } from "../../data/members.js";
import { options } from "../../options.js";
import { Empty, Facts, Heading, Loaded, Nothing, Pairs, Tabs } from "../../parts.js";
import { address, nodeAddress } from "../../router.js";
import { AgentChanges, useAgentChanges } from "./agent_changes.js";
import { Actions, Commands, actionsOfNode } from "./catalog_actions.js";
import { InstanceList, causesOf, useCheckTimes } from "./catalog_rows.js";
import { Checks, Notices } from "./checks.js";
import { nodeByGossip, statusOfNode } from "./node_status.js";
import { RoundTrips } from "./round_trips.js";
import { Sessions } from "./sessions.js";

const AGENTS = { alive: "alive", failed: "does not respond", none: "none: an external node" };
const NO_NODE = {};

const Services = ({ dc, peer, result, instances, timeOf }) =>
  html`<${Loaded} of=${instances} what="Instances">${(all) =>
    all.length
      ? html`<${InstanceList} dc=${dc} peer=${peer} instances=${all} timeOf=${timeOf} onNode />`
      : html`<${Nothing} result=${result} title="No services">Nothing is registered on this node.<//>`}<//>`;

const Metadata = ({ node }) =>
  html`${
    Object.keys(node.Meta || {}).length
      ? html`<${Facts} facts=${Object.entries(node.Meta).sort()} />`
      : html`<${Empty} title="No metadata">The configuration of the node's agent sets it: <code>node_meta</code>.<//>`
  }<${Pairs} title="Tagged addresses" pairs=${node.TaggedAddresses} />`;

// [name in the address, text, component, whether it is only for a node of this cluster]
const TABS = [
  [
    "health-checks",
    "Checks",
    ({ dc, peer, node, timeOf }) =>
      html`<${Checks} dc=${dc} peer=${peer} checks=${node.Checks || []} timeOf=${timeOf} />`,
  ],
  ["service-instances", "Services", Services],
  ["lock-sessions", "Lock sessions", ({ dc, node }) => html`<${Sessions} dc=${dc} node=${node.Node} />`, true],
  ["round-trip-time", "Round-trip times", ({ dc, node }) => html`<${RoundTrips} dc=${dc} node=${node.Node} />`, true],
  ["metadata", "Metadata", Metadata],
];

function agentOf(node, stale, unseen) {
  const state = agentState(ownChecks(node));
  if (state !== "failed" && unseen.has(node.Node)) return "not seen since a start or a restore";
  return stale && state === "alive" ? "was alive" : AGENTS[state];
}

function Summary({ dc, peer, node, result: { stale }, instances: { data: instances = [] }, timeOf }) {
  const versionOf = useVersions(dc);
  const unseen = useUnseen();
  const agent = agentOf(node, stale, unseen);
  const since = timeOf(causesOf(ownChecks(node))[0]);
  const facts = [
    ["Status", html`<${Status} status=${statusOfNode(node, unseen)} /> <${Since} of=${since} />`],
    ["Instances", instances.length ? html`<${ServiceHealth} service=${proportions(instances)} />` : ""],
    ["Address", node.Address],
    peer ? ["Imported from", html`<a href=${address(dc, "peers", peer)}>${peer}</a>`] : ["Agent", agent],
    ["Version", versionOf(node)],
  ];
  return html`<${Facts} across facts=${facts} />`;
}

function Details({ dc, peer, result, instances, tab }) {
  const node = result.data;
  const timeOf = useCheckTimes(peer ? null : dc, { node: node.Node });
  const page = { dc, peer, result, node, instances, timeOf };
  const tabs = TABS.filter(([, , , onlyOwn]) => !(peer && onlyOwn));
  const [at, , Content] = tabs.find(([part]) => part === tab) || TABS[0];
  return html`<${Notices} node=${node.Node} checks=${ownChecks(node)} /><${Summary} ...${page} />
    <${Tabs} at=${at} tabs=${tabs.map(([part, text]) => [part, nodeAddress(peer, dc, node.Node, part), text])} />
    <${Content} ...${page} />`;
}

function useNode(dc, peer, name) {
  const result = useLive(url`/v1/internal/ui/node/${name}?dc=${dc}` + (peer ? url`&peer=${peer}` : ""));
  const isGone = useGoneAgents(dc, result.stale);
  return useMemo(() => ({ ...result, data: result.data && nodeByGossip(result.data, isGone) }), [result, isGone]);
}

export function Node({ dc, peer, name, tab }) {
  const result = useNode(dc, peer, name);
  const own = !peer && result.data;
  const instances = useInstancesOfNode(own ? dc : null, result.data || NO_NODE);
  const changes = useAgentChanges(dc, own?.Node, own?.Services || [], own?.Checks || []);
  const actions = own ? actionsOfNode(dc, own, changes) : [];
  return html`<${Heading} title=${name} trail=${[["Nodes", address(dc, "nodes")]]}>
      <${Actions} dc=${dc} actions=${actions} /><//>
    <${Loaded} of=${result} what="The node">${(node) =>
      node
        ? html`<${AgentChanges} changes=${changes} />
          <${Details} dc=${dc} peer=${peer} result=${result} instances=${instances} tab=${tab} /><${Commands} actions=${actions} />`
        : html`<${Empty} title="There is no such node">It may have left ${dc}${
            options.accessControl ? ", or you have no permission to read it" : ""
          }. <a href=${address(dc, "nodes")}>See all nodes</a><//>`}<//>`;
}
