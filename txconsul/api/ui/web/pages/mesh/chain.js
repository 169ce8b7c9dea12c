// The graph of a compiled discovery chain. These functions know nothing of the page.

// A route or split names a service. Resolvers may redirect that to another service, datacenter or peer.
function isRedirected(chain, node, service) {
  const target = chain.Targets[node.Resolver?.Target];
  if (!target) return false;
  return (
    Boolean(target.Peer) || target.Datacenter !== chain.Datacenter || (Boolean(service) && target.Service !== service)
  );
}

const isCatchAll = ({ Match: match }) =>
  Object.entries(match?.HTTP || {}).every(([field, value]) => field === "PathPrefix" && value === "/");

// Returns {roots, steps, edges}. steps: ID → {type, ...}, where the type is start, route, splitter, resolver or failover.
// An edge may have a weight, and redirected: the name of the service that was asked for, or true if it is not known.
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
    steps.set(id, { type: "resolver", node, target: node.Resolver.Target, failovers });
    for (const [i, target] of failovers.entries()) {
      steps.set(`${id} ${i}`, {
        type: "failover",
        number: i + 1,
        target,
        before: [node.Resolver.Target, ...failovers.slice(0, i)],
      });
      edges.push({ from: id, to: `${id} ${i}` });
    }
  };
  const start = chain.Nodes[chain.StartNode];
  if (start.Type !== "router") {
    steps.set("start", { type: "start" });
    connect("start", chain.StartNode, chain.ServiceName);
    return { roots: ["start"], steps, edges };
  }
  const roots = start.Routes.map(({ Definition: route = {}, NextNode: next }, i) => {
    const isDefault = i === start.Routes.length - 1 && isCatchAll(route);
    steps.set(`route ${i}`, { type: "route", number: i + 1, route, isDefault });
    connect(`route ${i}`, next, route.Destination?.Service || chain.ServiceName);
    return `route ${i}`;
  });
  return { roots, steps, edges };
}

// The targets that get requests, each with the list of its failover targets as "failovers".
export function targetsOf(chain) {
  const reached = new Set([chain.StartNode]);
  for (const id of reached) {
    const { Routes: routes = [], Splits: splits = [] } = chain.Nodes[id];
    const usable = routes.slice(0, routes.findIndex(({ Definition: route = {} }) => isCatchAll(route)) + 1);
    for (const { NextNode: next } of [...usable, ...splits.filter((split) => split.Weight)]) reached.add(next);
  }
  const resolvers = [...reached].map((id) => chain.Nodes[id].Resolver).filter(Boolean);
  return resolvers.map(({ Target: id, Failover: failover }) => ({
    ...chain.Targets[id],
    failovers: (failover?.Targets || []).map((other) => chain.Targets[other]),
  }));
}

// The column of each type of step that the graph has.
export function columnsOf(steps) {
  const types = new Set([...steps.values()].map((step) => step.type));
  return ["start", "route", "splitter", "resolver", "failover"].filter((type) => types.has(type));
}
