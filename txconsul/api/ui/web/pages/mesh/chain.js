// The graph of a compiled discovery chain. These functions know nothing of the page.
import { covers } from "./matches.js";

// A route or split names a service. Resolvers may redirect that to another service, datacenter or peer.
function isRedirected(chain, node, service) {
  const target = chain.Targets[node.Resolver?.Target];
  if (!target) return false;
  return (
    Boolean(target.Peer) || target.Datacenter !== chain.Datacenter || (Boolean(service) && target.Service !== service)
  );
}

const conditionsOf = ({ Definition: route }) => route?.Match?.HTTP || {};

// Give each edge its share of the requests, as edge_state.js names it.
function withShares(roots, steps, edges) {
  const reached = new Set(roots.filter((id) => !steps.get(id).takenBy));
  const outgoing = Map.groupBy(edges, (edge) => edge.from);
  for (const id of reached) for (const { to, weight } of outgoing.get(id) || []) if (weight !== 0) reached.add(to);
  const shareOf = ({ from, weight }) =>
    steps.get(from).takenBy ? "unreached" : reached.has(from) && weight !== 0 ? "some" : "unused";
  return { roots, steps, edges: edges.map((edge) => ({ ...edge, share: shareOf(edge) })) };
}

// Returns {roots, steps, edges}. steps: ID → {type, ...}, where the type is start, route, splitter, resolver or failover.
// A route has takenBy: the number of an earlier one that gets all its requests, or 0. An edge has a share. It may have
// a weight, and redirected: the name of the service that was asked for, or true if it is not known.
export function graphOf(chain) {
  const steps = new Map();
  const edges = [];
  const connect = (from, to, service, more) => {
    const node = chain.Nodes[to];
    edges.push({ from, to, redirected: isRedirected(chain, node, service) && (service || true), ...more });
    if (!steps.has(to)) (node.Type === "splitter" ? addSplitter : addResolver)(to, node);
  };
  const addSplitter = (id, node) => {
    steps.set(id, { type: "splitter", node, service: node.Name.replace(/\.default\.default$/, "") });
    for (const split of node.Splits || []) {
      connect(id, split.NextNode, split.Definition?.Service, { weight: split.Weight || 0, split: split.Definition });
    }
  };
  const addResolver = (id, node) => {
    const failovers = node.Resolver.Failover?.Targets || [];
    const inTurn = [node.Resolver.Target, ...failovers];
    steps.set(id, { type: "resolver", node, target: node.Resolver.Target, inTurn, number: 0 });
    for (const [i, target] of failovers.entries()) {
      steps.set(`${id} ${i}`, { type: "failover", target, inTurn, number: i + 1 });
      edges.push({ from: id, to: `${id} ${i}` });
    }
  };
  const start = chain.Nodes[chain.StartNode];
  if (start.Type !== "router") {
    steps.set("start", { type: "start" });
    connect("start", chain.StartNode, chain.ServiceName);
    return withShares(["start"], steps, edges);
  }
  const conditions = start.Routes.map(conditionsOf);
  const roots = start.Routes.map(({ Definition: route = {}, NextNode: next }, i) => {
    const isDefault = i === start.Routes.length - 1 && covers(conditions[i]);
    const takenBy = 1 + conditions.slice(0, i).findIndex((earlier) => covers(earlier, conditions[i]));
    steps.set(`route ${i}`, { type: "route", number: i + 1, route, isDefault, takenBy });
    connect(`route ${i}`, next, route.Destination?.Service || chain.ServiceName);
    return `route ${i}`;
  });
  return withShares(roots, steps, edges);
}

// The targets that get requests, each with the list of its failover targets as "failovers".
export function targetsOf(chain) {
  const { steps, edges } = graphOf(chain);
  const reached = new Set(edges.filter(({ share }) => share === "some").map(({ to }) => steps.get(to)));
  return [...reached]
    .filter(({ type }) => type === "resolver")
    .map(({ inTurn }) => inTurn.map((id) => chain.Targets[id]))
    .map(([target, ...failovers]) => ({ ...target, failovers }));
}

// The column of each type of step that the graph has.
export function columnsOf(steps) {
  const types = new Set([...steps.values()].map((step) => step.type));
  return ["start", "route", "splitter", "resolver", "failover"].filter((type) => types.has(type));
}
