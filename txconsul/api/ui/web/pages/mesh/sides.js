// What the topology shows on each side of a service: its neighbours, with their health and the state of their edges.
import { byText, matches } from "../../list.js";
import { useDecisions, useTargets } from "./calls.js";
import { callsOf, keyOf, nameAndPlace, placeOf, receiversOf, registered, sameName } from "./neighbours.js";
import { useTargetHealth } from "./target_health.js";

// The routing of this many upstreams is read although fewer are shown, so that those with a problem can come first.
const ROUTED_MIN = 40;
const DESTINATION = { unknown: "It is an address outside the catalog." };
const UNKNOWN = { kind: "unknown", label: "unknown" };
const LOADING = { kind: "unknown", label: "loading", quiet: true };
const byName = byText((service) => service.Name);

export const targetOf = ({ Name, Datacenter, Peer, Subset, Kind, isOutside }) => ({
  service: Name,
  dc: Datacenter,
  peer: Peer,
  filter: Subset?.Filter,
  onlyPassing: Subset?.OnlyPassing,
  withoutProxy: Boolean(Kind || isOutside),
});

const isDenied = (intention) => intention && !intention.Allowed && !intention.HasPermissions;

// health: of the destination.
function edgeOf({ Intention: intention, isOutside }, health) {
  const partial = intention?.HasPermissions;
  if (isDenied(intention)) return { kind: "denied", label: "denied" };
  if (health.usable === 0) return { kind: "failing", label: partial ? "failing, partly allowed" : "failing" };
  if (isOutside) return { kind: "open", label: "linked", quiet: true }; // intentions name the services, not their gateway
  if (!intention) return UNKNOWN;
  return partial ? { kind: "partial", label: "partly allowed" } : { kind: "open", label: "allowed", quiet: true };
}

function urgencyOf({ Intention: intention, ChecksCritical, ChecksWarning }) {
  if (isDenied(intention)) return 3;
  return ChecksCritical || !intention ? 2 : ChecksWarning || intention.HasPermissions ? 1 : 0;
}

const byUrgency = (a, b) => urgencyOf(b) - urgencyOf(a) || byName(a, b);

function useHealth(services) {
  const healthOf = useTargetHealth(Object.fromEntries(services.map((service) => [keyOf(service), targetOf(service)])));
  return (service) => (service.isDestination ? DESTINATION : healthOf(keyOf(service)));
}

// How the requests of a downstream's calls reach the service: "always", "failover" or "never".
function usageOf(targets, isOwn) {
  if (targets.some(isOwn)) return "always";
  return targets.some(({ failovers }) => failovers.some(isOwn)) ? "failover" : "never";
}

// Both functions return {count, shown}: how many neighbours match the filter, and the first of them as
// {service, health, edge, note, routed}. routed: the called services whose routing concerns it.
// own: the health of the service itself.
export function useDownstreams({ dc, name, filter, own }, downstreams, limit) {
  const all = downstreams.filter((service) => matches(filter, service.Name)).sort(byUrgency);
  const first = all.slice(0, limit);
  const healthOf = useHealth(first);
  const callsBy = (service) => callsOf(service, name, registered(healthOf(service).upstreams), dc);
  const targetsOf = useTargets(dc, first.flatMap(callsBy));
  const isOwn = (service) => sameName(service.Name, name) && !placeOf(service, dc);
  const describe = (service) => {
    const calls = callsBy(service);
    const targets = receiversOf(calls, targetsOf);
    const names = (services) => [...new Set(services.map((one) => nameAndPlace(one, dc)))].join(" and ");
    const aliases = calls.filter((call) => !isOwn(call) && !call.Peer);
    const routed = targets.flatMap((target) => target.calledAs);
    const row = { service, health: healthOf(service), routed, note: service.Kind };
    const usage = usageOf(targets, isOwn);
    if (usage === "never" && calls.length && !targets.some((target) => target.isUnresolved))
      return { ...row, edge: { kind: "standby", label: "not used" }, note: `uses ${names(targets)}` };
    const edge = edgeOf(service, own);
    if (usage === "failover") {
      const standby = edge.quiet ? { kind: "standby", label: "failover" } : edge;
      return { ...row, edge: standby, routed: calls, note: `fails over from ${names(targets)}` };
    }
    return aliases.length ? { ...row, edge, routed: aliases, note: `calls it as ${names(aliases)}` } : { ...row, edge };
  };
  return { count: all.length, shown: first.map(describe) };
}

// called: the services that it names. decided: the upstreams in the topology. Shown are those that get the requests.
export function useUpstreams({ dc, name, filter, decided }, called, limit) {
  const isFound = (service) => matches(filter, service.Name);
  const sorted = called.toSorted((a, b) => isFound(b) - isFound(a) || byUrgency(a, b));
  const asked = sorted.slice(0, Math.max(limit, ROUTED_MIN));
  const targetsOf = useTargets(dc, asked);
  const receivers = receiversOf(sorted, targetsOf).filter((one) => [one, ...one.calledAs].some(isFound));
  const resolved = receivers.filter((one) => !one.isUnresolved);
  const decisionOf = useDecisions(dc, name, decided, [...resolved, ...resolved.flatMap((one) => one.failovers)]);
  const withDecision = (service) => ({ ...service, Intention: decisionOf(service) });
  const unresolved = receivers.filter((one) => one.isUnresolved).map((one) => ({ ...one, Intention: undefined }));
  const first = [...resolved.map(withDecision).sort(byUrgency), ...unresolved].slice(0, limit);
  const healthOf = useHealth(first);
  const failoversOf = (service) => (healthOf(service).usable === 0 ? service.failovers : []);
  const failoverHealthOf = useHealth(first.flatMap(failoversOf));
  const describe = (service) => {
    const { calledAs: routed, isUnresolved } = service;
    const health = healthOf(service);
    if (isUnresolved && targetsOf(service) === undefined) return { service, health, edge: LOADING, routed };
    if (isUnresolved) return { service, health, edge: UNKNOWN, routed, note: "Its routing is not known." };
    const aliases = routed.map((one) => nameAndPlace(one, dc)).filter((one) => one !== nameAndPlace(service, dc));
    const note = aliases.length ? `called as ${aliases.join(" and ")}` : service.Kind;
    const failover = failoversOf(service).find((one) => failoverHealthOf(one).usable !== 0);
    if (!failover) return { service, health, edge: edgeOf(service, health), routed, note };
    const itsHealth = failoverHealthOf(failover);
    return [
      { service, health, edge: { kind: "standby", label: "fails over" }, routed, note },
      {
        service: withDecision(failover),
        health: itsHealth,
        edge: edgeOf(withDecision(failover), itsHealth),
        routed: routed.length ? routed : [service],
        note: `failover of ${service.ServiceSubset ? `subset ${service.ServiceSubset}` : nameAndPlace(service, dc)}`,
      },
    ];
  };
  return { count: receivers.length, shown: first.flatMap(describe) };
}
