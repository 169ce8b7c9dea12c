// Instances with their sidecars. The servers decide their status: see api/methods/catalog/failing.py.
import { useContext, useMemo } from "./vendor/preact-htm.js";
import { url } from "./data/api.js";
import { ROWS_MAX, statusOfCheck, useFailing, worst } from "./health.js";
import { useLive } from "./data/live.js";
import { useGoneAgents } from "./data/members.js";
import { IsLastKnown } from "./parts.js";

export const isProxy = (service) => service.Kind === "connect-proxy";
export const isGossipCheck = (check) => check.CheckID === "serfHealth";

// Whether an instance is a proxy or a gateway without a check of its own. It would stay passing after its Envoy has ended.
export const isUnchecked = ({ Kind, PeerName }, checks) =>
  Boolean(Kind) && Kind !== "typical" && !PeerName && !checks.some((check) => check.ServiceID);

const LOST = {
  Status: "critical",
  Output: "Gossip has lost the agent. Only a leader can write that into the catalog.",
  awaitsLeader: true,
};

// The checks as a leader would have written them. isGone: of useGoneAgents.
export const checksByGossip = (checks, isGone) =>
  checks.map((check) =>
    isGossipCheck(check) && check.Status !== "critical" && isGone(check) ? { ...check, ...LOST } : check,
  );

// "http 8080, metrics 9102"; empty for a service with one port.
export const ports = ({ Ports }) => (Ports || []).map((port) => `${port.Name} ${port.Port}`).join(", ");

export const hostAndPort = (host, port) => (port ? `${host.includes(":") ? `[${host}]` : host}:${port}` : host);
export const addressOf = ({ Node, Service }) =>
  Service.SocketPath || hostAndPort(Service.Address || Node.Address, Service.Port);

export const keyOf = (...names) => JSON.stringify(names).toLowerCase();

function groupBy(items, key) {
  const groups = new Map();
  for (const item of items) {
    const name = key(item);
    if (!groups.has(name)) groups.set(name, []);
    groups.get(name).push(item);
  }
  return groups;
}

function instanceOf({ Node, Service, Checks }, sidecars = []) {
  const ofSidecars = sidecars.flatMap((sidecar) => sidecar.Checks || []).filter((check) => check.ServiceID);
  const checks = [...(Checks || []), ...ofSidecars.map((check) => ({ ...check, ofSidecar: true }))];
  return { Node, Service, checks, sidecars: sidecars.map((sidecar) => sidecar.Service) };
}

// entries, proxies: as in /v1/health/service. The result: [{Node, Service, checks, sidecars}].
// A proxy that names no instance is the sidecar of all on its node. One without any is an instance itself.
export function withSidecars(entries, proxies) {
  const byDestination = groupBy(proxies, ({ Node, Service: { Proxy: proxy } }) =>
    keyOf(Node.Node, proxy.DestinationServiceName, proxy.DestinationServiceID || ""),
  );
  const alone = new Set(proxies);
  const instances = entries.map((entry) => {
    const { Node, Service } = entry;
    const sidecars = [Service.ID, ""].flatMap((id) => byDestination.get(keyOf(Node.Node, Service.Service, id)) || []);
    for (const sidecar of sidecars) alone.delete(sidecar);
    return instanceOf(entry, sidecars);
  });
  return [...instances, ...[...alone].map((proxy) => instanceOf(proxy))];
}

// In the place of "Instances" of useFailing, where no server sends them: for a peer's services, and with servers that run
// Consul. It only names the worst of the checks that are shown.
export const failingByChecks = (instances) =>
  instances
    .map(({ Node, Service, checks, sidecars }) => ({
      Node: Node.Node,
      ServiceID: Service.ID,
      Status: worst(checks),
      Sidecars: sidecars.map((sidecar) => sidecar.ID),
    }))
    .filter((row) => row.Status !== "passing");

// Add the status to the instances in a result of useLive. only: {service, node}. dc is null for a peer.
function useStatuses(dc, only, result) {
  const failing = useFailing(dc, { ...only, limit: ROWS_MAX, polls: false });
  return useMemo(() => {
    if (result.data === undefined) return result;
    if (dc && failing.data === undefined) return failing;
    const rows = failing.data?.Instances || failingByChecks(result.data);
    const statuses = new Map(rows.map((row) => [keyOf(row.Node, row.ServiceID), row.Status]));
    const statusOf = ({ Node, Service, checks }) => {
      const stored = statuses.get(keyOf(Node.Node, Service.ID));
      if (stored !== "maintenance" && checks.some((check) => check.awaitsLeader)) return "critical";
      return stored || (isUnchecked(Service, checks) ? "not checked" : "passing");
    };
    const data = result.data.map((instance) => ({ ...instance, status: statusOf(instance) }));
    return { ...result, stale: result.stale || failing.stale, data };
  }, [result, failing]);
}

// The instances of a service with their status, as a result of useLive. node: only those on this node.
export function useInstances(dc, peer, name, node) {
  const query = url`?dc=${dc}` + (node ? url`&filter=${`Node.Node == ${JSON.stringify(node)}`}` : "");
  const own = useLive(url`/v1/health/service/${name}` + query + (peer ? url`&peer=${peer}` : ""));
  const mesh = useLive(peer ? null : url`/v1/health/connect/${name}` + query);
  const isLastKnown = useContext(IsLastKnown);
  const isGone = useGoneAgents(dc, !peer && own.stale);
  const result = useMemo(() => {
    if (own.data === undefined) return own;
    if (!peer && mesh.data === undefined && mesh.error?.status !== 403) return mesh; // a sidecar may be failing
    const proxies = (mesh.data || []).filter(({ Service }) => isProxy(Service) && Service.Service !== name);
    const filtered = own.filtered || mesh.filtered || Boolean(mesh.error);
    const stale = own.stale || mesh.stale || (isLastKnown && { time: null });
    const byGossip = (instance) => ({ ...instance, checks: checksByGossip(instance.checks, isGone) });
    return { filtered, stale, data: withSidecars(own.data || [], proxies).map(byGossip) };
  }, [own, mesh, isLastKnown, isGone]);
  return useStatuses(peer ? null : dc, { service: name, node }, result);
}

// node: as in /v1/internal/ui/node.
export const ownChecks = (node) => (node.Checks || []).filter((check) => !check.ServiceID);

export function instancesOfNode(node) {
  const checks = groupBy(node.Checks || [], (check) => keyOf(check.ServiceID || ""));
  const entries = (node.Services || []).map((Service) => ({
    Node: node,
    Service,
    Checks: ["", Service.ID].flatMap((id) => checks.get(keyOf(id)) || []),
  }));
  return withSidecars(
    entries.filter((entry) => !isProxy(entry.Service)),
    entries.filter((entry) => isProxy(entry.Service)),
  );
}

// Like useInstances, for those on a node. dc is null for a peer.
export function useInstancesOfNode(dc, node) {
  const result = useMemo(() => ({ data: instancesOfNode(node) }), [node]);
  return useStatuses(dc, { node: node.Node }, result);
}

// What runs a node, by its checks: an agent that is "alive" or has "failed", or "none" for an external node.
export function agentState(checks) {
  const gossip = checks.find(isGossipCheck);
  if (!gossip) return "none";
  return gossip.Status === "critical" ? "failed" : "alive";
}

export const maintenanceOf = (checks) => checks.find((check) => statusOfCheck(check) === "maintenance");

// The numbers of some instances, for ServiceHealth.
export function proportions(instances) {
  const count = (status) => instances.filter((instance) => instance.status === status).length;
  return {
    Status: ["critical", "warning", "maintenance", "not checked"].find(count) || "passing",
    Instances: instances.length,
    Critical: count("critical"),
    Warning: count("warning"),
    Maintenance: count("maintenance"),
  };
}
