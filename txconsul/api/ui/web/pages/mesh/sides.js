// What the topology shows on each side of a service: its neighbours, with their health and the state of their edges.
import { byText, matches } from "../../list.js";
import { useTargets } from "./calls.js";
import { edgeOf, isDown, wayTo } from "./edge_state.js";
import { useShares } from "./gateway_routes.js";
import { callsOf, keyOf, nameAndPlace, placeOf, receiversOf, sameName } from "./neighbours.js";
import { isService } from "./observed.js";
import { useTargetHealth } from "./target_health.js";
import { useDecisionsOnCallers, useDecisionsOnTargets } from "./verdicts.js";

// The routing of this many upstreams is read although fewer are shown, so that those with a problem can come first.
const ROUTED_MIN = 40;
const DESTINATION = { unknown: "It is an address outside the catalog." };
const byName = byText((service) => service.Name);

export const targetOf = ({ Name, Datacenter, Peer, Subset, Kind, isOutside, query, gatewayMode }) => ({
  service: Name,
  dc: Datacenter,
  peer: Peer,
  filter: Subset?.Filter,
  onlyPassing: Subset?.OnlyPassing,
  withoutProxy: Boolean(Kind || isOutside),
  query,
  gatewayMode,
});

// Intentions name the services, not their gateway.
const verdictOf = ({ decision, isOutside, Peer }) =>
  isOutside ? "linked" : Peer && !decision ? "peerDecides" : decision?.verdict;

const shareOfUndeclared = ({ isIdle }) => ({ share: isIdle ? "idle" : "some" });

// Why the verdict on a neighbour's calls is not known; empty if it is.
function doubtAbout(service) {
  if (verdictOf(service) === "peerDecides") return `Only ${service.Peer} knows whether its intentions allow the calls.`;
  return service.decision && !service.decision.verdict ? "It is not known whether intentions allow the calls." : "";
}

function urgencyOf({ decision, Intention: intention, ChecksCritical, ChecksWarning, isIdle }) {
  if (isIdle) return -1;
  const ofServers = intention && (intention.HasPermissions ? "partial" : intention.Allowed ? "allowed" : "denied");
  const verdict = decision ? decision.verdict : ofServers;
  if (verdict === "denied") return 3;
  return ChecksCritical || !verdict ? 2 : ChecksWarning || verdict !== "allowed" ? 1 : 0;
}

const byUrgency = (a, b) => urgencyOf(b) - urgencyOf(a) || byName(a, b);

function useHealth({ dc, instances }, services) {
  const targets = Object.fromEntries(services.map((service) => [keyOf(service), targetOf(service)]));
  const healthOf = useTargetHealth(dc, targets, instances);
  return (service) => (service.isDestination ? DESTINATION : healthOf(keyOf(service)));
}

export const mayBeInCatalog = (caller) => !caller.Peer && isService(caller);

// A target and its failover targets, in the order in which they are tried.
const inTurn = (target) => [target, ...target.failovers];

const namesOf = (services, dc) => [...new Set(services.map((one) => nameAndPlace(one, dc)))].join(" and ");
const notesOf = (...notes) => [...new Set(notes.filter(Boolean))];

// Both functions return {total, count, shown}: how many neighbours there are, how many match the filter, and the first
// of these as {service, health, edge, notes, routed}. routed: the called services whose routing concerns it.
// about: {dc, name, kind, filter, instances, own, decided}. own: the health of the service itself.
// seen: the recorded calls of that side, from observed.js.
export function useDownstreams(about, declared, seen, limit) {
  const { dc, name, filter, own } = about;
  const downstreams = [...declared, ...seen.undeclared(declared)];
  const decisionOf = useDecisionsOnCallers(dc, name, downstreams);
  const found = downstreams.filter((service) => matches(filter, service.Name));
  const all = found.map((service) => ({ ...service, decision: decisionOf(service) })).sort(byUrgency);
  const first = all.slice(0, limit);
  const healthOf = useHealth({ dc }, first.filter(mayBeInCatalog));
  const callsBy = (service) => (service.isUndeclared ? [] : callsOf(service, name, healthOf(service).proxies, dc));
  const targetsOf = useTargets(dc, first.flatMap(callsBy));
  const shareOf = useShares(dc, first);
  const isOwn = (service) => sameName(service.Name, name) && !placeOf(service, dc);
  const turnsOf = (call) => (targetsOf(call) || []).map(inTurn).filter((turn) => turn.some(isOwn));
  const targetHealthOf = useHealth(about, first.flatMap(callsBy).flatMap(turnsOf).flat());
  const waysOf = (caller, call) => {
    if (!targetsOf(call)) return [{ share: targetsOf(call) === null ? undefined : "loading", health: own }];
    const ways = turnsOf(call).flatMap((turn) =>
      turn.flatMap((target, i) =>
        isOwn(target) ? { ...shareOf(caller, call), ...wayTo(i, turn.map(targetHealthOf)), target, from: turn[0] } : [],
      ),
    );
    return ways.length ? ways : [{ share: "unused", health: own }];
  };
  // A caller needs no registration, so it is no fault if it has none.
  const undeclaredRow = (service) => ({
    service,
    health: healthOf(service).all > 0 && healthOf(service),
    edge: edgeOf({ ...shareOfUndeclared(service), health: own, verdict: verdictOf(service) }),
    routed: [],
    notes: notesOf(seen.timesOf(service), doubtAbout(service)),
  });
  const describe = (service) => {
    if (service.isUndeclared) return undeclaredRow(service);
    const calls = callsBy(service);
    const ways = calls.length ? calls.flatMap((call) => waysOf(service, call)) : [{ health: own }];
    const edge = edgeOf(...ways.map((way) => ({ ...way, verdict: verdictOf(service) })));
    const problems = ways.map(({ problem, target, health }) =>
      target?.ServiceSubset && isDown(health) ? `subset ${target.ServiceSubset} has no healthy instance` : problem,
    );
    const row = (routed, note) => ({
      service,
      health: healthOf(service),
      edge,
      routed,
      notes: notesOf(note, ...problems, seen.timesOf(service), doubtAbout(service)),
    });
    const targets = receiversOf(calls, targetsOf);
    const origins = ways.flatMap((way) => way.from || []);
    const aliases = calls.filter((call) => !isOwn(call) && !call.Peer);
    const routed = targets.flatMap((target) => target.calledAs);
    if (!origins.length && edge.kind === "standby") return row(routed, `uses ${namesOf(targets, dc)}`);
    const others = origins.filter((origin) => !isOwn(origin));
    if (others.length) return row(calls, `${origins.some(isOwn) ? "also " : ""}fails over from ${namesOf(others, dc)}`);
    if (aliases.length) return row(aliases, `calls it as ${namesOf(aliases, dc)}`);
    return row(routed, service.Kind);
  };
  return { total: downstreams.length, count: all.length, shown: first.map(describe) };
}

// called: the services that it names. decided: the upstreams in the topology. Shown are those that get the requests.
export function useUpstreams({ dc, name, kind, filter, decided }, called, seen, limit) {
  const isFound = (service) => matches(filter, service.Name);
  const sorted = called.toSorted((a, b) => isFound(b) - isFound(a) || byUrgency(a, b));
  const asked = sorted.slice(0, Math.max(limit, ROUTED_MIN));
  const targetsOf = useTargets(dc, asked);
  const itself = { Name: name, Kind: kind };
  const shareOf = useShares(dc, [itself]);
  const declared = receiversOf(sorted, targetsOf);
  // Until the routing is read, any service may turn out to be the target of a declared one.
  const isRouted = asked.every((service) => targetsOf(service) !== undefined);
  const undeclared = isRouted ? seen.undeclared([...called, ...declared.flatMap(inTurn)]) : [];
  const receivers = [...declared, ...receiversOf(undeclared, targetsOf)].filter((one) =>
    [one, ...one.calledAs].some(isFound),
  );
  const resolved = receivers.filter((one) => !one.isUnresolved);
  const decisionOf = useDecisionsOnTargets(dc, name, decided, resolved.flatMap(inTurn));
  const withDecision = (service) => ({ ...service, decision: decisionOf(service) });
  const unresolved = receivers.filter((one) => one.isUnresolved);
  const first = [...resolved.map(withDecision).sort(byUrgency), ...unresolved].slice(0, limit);
  const healthOf = useHealth({ dc }, first);
  const failoversOf = (service) => (isDown(healthOf(service)) ? service.failovers : []);
  const failoverHealthOf = useHealth({ dc }, first.flatMap(failoversOf));

  // A row for a receiver, for the failover target that gets its requests, and for those before it that lack a gateway.
  const rowsOf = (service) => {
    const { calledAs: routed, calls, isUnresolved } = service;
    const healths = [healthOf(service), ...failoversOf(service).map(failoverHealthOf)];
    const isLoading = isUnresolved && targetsOf(service) === undefined;
    const shares = isUnresolved
      ? [{ share: isLoading ? "loading" : undefined }]
      : calls.map((call) => (call.isUndeclared ? shareOfUndeclared(call) : shareOf(itself, call)));
    const waysTo = (target, i) =>
      shares.map((share) => ({ ...share, ...wayTo(i, healths), verdict: verdictOf(target) }));
    const aliases = routed.filter((one) => nameAndPlace(one, dc) !== nameAndPlace(service, dc));
    const notes = [
      aliases.length ? `called as ${namesOf(aliases, dc)}` : service.Kind,
      isUnresolved && !isLoading && "Its routing is not known.",
      ...shares.map((share) => share.problem),
    ];
    const row = { service, ways: waysTo(service, 0), routed, notes };
    const origin = service.ServiceSubset ? `subset ${service.ServiceSubset}` : nameAndPlace(service, dc);
    const isShown = (health, i) => healths.slice(0, i).every(isDown) && (!isDown(health) || health.gatewayProblem);
    const failoverRow = (i) => {
      const failover = withDecision(inTurn(service)[i]);
      const ways = waysTo(failover, i);
      return { service: failover, ways, routed: routed.length ? routed : [service], notes: [`failover of ${origin}`] };
    };
    return [row, ...healths.flatMap((health, i) => (i > 0 && isShown(health, i) ? failoverRow(i) : []))];
  };
  const shown = [...Map.groupBy(first.flatMap(rowsOf), (row) => keyOf(row.service)).values()].map((rows) => ({
    service: rows[0].service,
    health: rows[0].ways[0].health,
    edge: edgeOf(...rows.flatMap((row) => row.ways)),
    routed: rows.flatMap((row) => row.routed),
    notes: notesOf(...rows.flatMap((row) => row.notes), seen.timesOf(rows[0].service), doubtAbout(rows[0].service)),
  }));
  return { total: called.length + undeclared.length, count: receivers.length, shown };
}
