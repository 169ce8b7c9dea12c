// What /v1/txconsul/health/failing tells, from Consul's own routes: for servers of Consul.
// It lacks the times, the shares of failing instances, and the number of all checks.
import { useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import {
  GOSSIP_CHECK,
  healthByChecks,
  isFailing,
  rank,
  statusOf,
  statusOfCheck,
  unexplained,
  withOneSpelling,
  worst,
} from "../../health.js";
import { useLive } from "../../data/live.js";

const SLOWLY = { polls: true, every: 10 }; // these responses have the whole catalog
const NOT_PASSING = 'Status != "passing"';

const worstFirst = (rows) => rows.sort((a, b) => rank(a.Status) - rank(b.Status));
const countFailing = (rows) => rows.filter((row) => isFailing(row.Status)).length;

function serviceRows(services, checks) {
  const healthOf = healthByChecks(checks);
  return services
    .filter((service) => statusOf(service) !== "passing")
    .map((service) => ({ Name: service.Name, Status: statusOf(service), ...healthOf(service) }));
}

// checks: those of the node itself that are not passing.
function nodeRow(name, checks) {
  const status = worst(checks);
  const hasFailed = status === "critical" && checks.some((check) => check.Name === GOSSIP_CHECK);
  const { Name: Check, Output, Notes: Reason } = checks.find((check) => statusOfCheck(check) === status) || {};
  return hasFailed ? { Name: name, Status: "failed" } : { Name: name, Status: status, Check, Output, Reason };
}

function nodeRows(checks) {
  const byNode = new Map();
  for (const check of checks.filter((check) => !check.ServiceID)) {
    byNode.set(check.Node, [...(byNode.get(check.Node) || []), check]);
  }
  return [...byNode].map(([name, own]) => nodeRow(name, own)).filter((row) => row.Status !== "passing");
}

function summarize(allServices, nodes, checks, isFiltered) {
  const services = withOneSpelling(allServices.filter((one) => one.Kind !== "connect-proxy" && !one.PeerName));
  const [Services, Nodes] = [serviceRows(services, checks), nodeRows(checks)].map(worstFirst);
  return {
    Services,
    Nodes,
    FailingServices: countFailing(Services),
    FailingNodes: countFailing(Nodes),
    FailingChecks: unexplained(checks).filter((check) => statusOfCheck(check) !== "maintenance").length,
    ServicesInMaintenance: Services.length - countFailing(Services),
    NodesInMaintenance: Nodes.length - countFailing(Nodes),
    TotalServices: isFiltered ? null : services.length,
    TotalNodes: isFiltered ? null : nodes.length,
  };
}

// A result like that of useWorstOfCatalog. Without a datacenter, nothing is requested.
export function useConsulCatalog(dc) {
  const results = [
    useLive(dc && url`/v1/internal/ui/services?dc=${dc}`, SLOWLY),
    useLive(dc && url`/v1/catalog/nodes?dc=${dc}`, SLOWLY),
    useLive(dc && url`/v1/health/state/any?dc=${dc}&filter=${NOT_PASSING}`, SLOWLY),
  ];
  return useMemo(() => {
    const first = (name) => results.map((result) => result[name]).find(Boolean);
    if (results.some((result) => result.data === undefined)) return { error: first("error") };
    const [services, nodes, checks] = results.map((result) => result.data || []);
    return { data: summarize(services, nodes, checks, first("filtered")), stale: first("stale") };
  }, results);
}
