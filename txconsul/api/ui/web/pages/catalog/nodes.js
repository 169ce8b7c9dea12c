// All nodes, unhealthy ones first.
import { html, useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { ROWS_MAX, Status, attention, isFailing, rank, statusOfCheck, useFailing, worst } from "../../health.js";
import { ImportsNote, OfPeer, useImports } from "../../imports.js";
import { agentState, instancesOfNode, isProxy, maintenanceOf, ownChecks } from "../../instances.js";
import { byText } from "../../list.js";
import { useUnseen } from "../../data/diagnosis.js";
import { useLive } from "../../data/live.js";
import { useGoneAgents, useVersions } from "../../data/members.js";
import { Heading, Loaded, Nothing, plural } from "../../parts.js";
import { nodeAddress, useRoute } from "../../router.js";
import {
  FilteredList,
  Reasons,
  Row,
  byStatus,
  causesOf,
  sortChoice,
  statusChoice,
  valueChoices,
} from "./catalog_rows.js";
import { useFlapping } from "./check_changes.js";
import { nodeByGossip, statusOfNode } from "./node_status.js";

const minorVersions = (node) => node.version.match(/^\D*\d+\.\d+/) || [];
// A bookmark of Consul's UI has only the numbers.
const hasVersion = (node, value) =>
  minorVersions(node).includes(value) || node.Meta?.["consul-version"]?.startsWith(`${value}.`);

// As in Consul, a filter also finds the nodes whose services have a status.
function hasStatus(node, status) {
  if (status === "empty") return !node.Checks?.length;
  if (status === "passing") return node.status === status && node.ofServices === status;
  return (
    node.causes.some((check) => statusOfCheck(check) === status) ||
    (node.status === "failed" ? "critical" : node.status) === status
  );
}

const STATUS = statusChoice(hasStatus);
const SORT = sortChoice("Node", ["Version:asc", "Oldest version"], ["Version:desc", "Newest version"]);
const SEARCH = {
  Node: (node) => node.Node,
  Address: (node) => node.Address,
  PeerName: (node) => node.PeerName,
  Meta: (node) => Object.entries(node.Meta || {}).flat(),
};
// Failing nodes, those with failing services, and then the rest.
const groupOf = (node) => (isFailing(node.status) ? 0 : isFailing(node.ofServices) ? 1 : 2);
const ORDERS = {
  Status: (a, b) => groupOf(a) - groupOf(b) || byStatus(a, b) || rank(a.ofServices) - rank(b.ofServices),
  Node: byText((node) => node.Node),
  Version: byText((node) => node.version),
};

// The checks of a node's services that are not passing. A maintenance explains those of its instance and its sidecar.
function failingOfServices(node) {
  const failing = (node.Checks || []).filter((check) => check.ServiceID && check.Status !== "passing");
  if (!maintenanceOf(failing)) return failing;
  const working = instancesOfNode(node).filter(({ checks }) => !maintenanceOf(checks));
  const ids = new Set(working.flatMap(({ checks }) => checks.map((check) => check.CheckID)));
  return failing.filter((check) => ids.has(check.CheckID) || statusOfCheck(check) === "maintenance");
}

// status: that of the node itself. causes: its own, or else those of its services; ofServices: the worst of these.
function withHealth(node, unseen) {
  const status = statusOfNode(node, unseen);
  const ofServices = failingOfServices(node).sort((a, b) => rank(statusOfCheck(a)) - rank(statusOfCheck(b)));
  const isExplained = status === "maintenance" || status === "failed";
  const causes = isExplained ? [] : ofServices;
  return { ...node, status, ofServices: worst(causes.slice(0, 1)), causes: [...causesOf(ownChecks(node)), ...causes] };
}

function NodeRow({ dc, node, leader, since, isFlapping }) {
  const services = (node.Services || []).filter((service) => !isProxy(service));
  const server = services.find((service) => service.ID === "consul");
  const isExternal = agentState(node.Checks || []) === "none";
  const role = server ? (`${node.Address}:${server.Port}` === leader ? "leader" : "server") : isExternal && "external";
  const health = html`<${Status} status=${node.status} />
    ${isFailing(node.ofServices) && html`<div class=${`of-services ${node.ofServices}`}>services fail</div>`}`;
  return html`<${Row} to=${nodeAddress(node.PeerName, dc, node.Node)} health=${health}
    title=${node.Node} mark=${node.PeerName ? `from ${node.PeerName}` : role} detail=${`${node.Address} · ${plural(services.length, "service")}`}
    since=${node.status !== "passing" && since} isFlapping=${isFlapping}>
    <${Reasons} checks=${node.causes} whereOf=${(check) => check.ServiceName} noOutput=${node.PeerName && ""} />
    ${!node.causes.length && html`<span class="soft">${node.version}</span>`}<//>`;
}

function headingNote(nodes, result) {
  const note = attention(
    nodes.map((node) => node.status),
    plural(nodes.length, "node"),
    result,
  );
  const count = nodes.filter((node) => isFailing(node.ofServices)).length;
  return count ? `${note}, ${count.toLocaleString("en")} with failing services` : note;
}

export function Nodes({ dc }) {
  const { query } = useRoute();
  const result = useLive(url`/v1/internal/ui/nodes?dc=${dc}`);
  const leader = String(useLive(url`/v1/status/leader?dc=${dc}`).data || "").replace(/[[\]]/g, "");
  const failing = useFailing(dc, { limit: ROWS_MAX, polls: false }).data;
  const times = new Map((failing?.Nodes || []).map((row) => [row.Name, row]));
  const flapping = useFlapping(dc);
  const versionOf = useVersions(dc);
  const unseen = useUnseen();
  const isGone = useGoneAgents(dc, result.stale);
  const imports = useImports(dc, result.data || []);
  const nodes = useMemo(
    () =>
      (result.data || []).map((node) => ({
        ...withHealth(nodeByGossip(node, isGone), unseen),
        version: versionOf(node),
      })),
    [result.data, versionOf, unseen, isGone],
  );
  const versions = valueChoices("version", "Version", nodes, minorVersions, query);
  const choices = [STATUS, ...versions.map((choice) => ({ ...choice, test: hasVersion })), SORT];
  const row = (node) =>
    html`<${OfPeer} key=${`${node.PeerName} ${node.Node}`} imports=${imports} peer=${node.PeerName}>
      <${NodeRow} dc=${dc} node=${node} leader=${leader} isFlapping=${!node.PeerName && flapping.node(node.Node)}
      since=${!node.PeerName && (times.get(node.Node) || (failing === null && {}))} /><//>`;
  const note = nodes.length ? headingNote(nodes, { ...result, stale: result.stale || imports.stale }) : "";
  return html`<${Heading} title="Nodes" note=${note} /><${ImportsNote} dc=${dc} imports=${imports} />
    <${Loaded} of=${result} what="Nodes">${() =>
      nodes.length
        ? html`<${FilteredList} items=${nodes} list=${{ choices, search: SEARCH, orders: ORDERS }} row=${row}
          what="node" placeholder="Name, address or metadata" />`
        : html`<${Nothing} result=${result} title="No nodes">An agent that joins the cluster is shown here.<//>`}<//>`;
}
