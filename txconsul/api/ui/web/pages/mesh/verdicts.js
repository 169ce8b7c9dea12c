// Whether intentions allow the calls between a service and its neighbours.
// A decision is {verdict, HasExact}. edge_state.js lists the verdicts.
import { url } from "../../data/api.js";
import { readEvenIfStale, useLive } from "../../data/live.js";
import { usePolled } from "../../data/polled.js";
import { covers } from "./matches.js";
import { sameName } from "./neighbours.js";
import { isService } from "./observed.js";

const NOBODY = "txconsul-ui-probe"; // a source that only wildcards match

// The first permission that fits a request decides. Without a reachable allow, only the default policy can allow one.
function verdictOfPermissions(permissions, defaultAllows) {
  const isTaken = (http, earlier) => earlier.some(({ HTTP, JWT }) => !JWT && covers(HTTP || {}, http || {}));
  if (permissions.some(({ Action, HTTP }, i) => Action === "allow" && !isTaken(HTTP, permissions.slice(0, i))))
    return "partial";
  if (defaultAllows === false || isTaken({}, permissions)) return "denied";
  return defaultAllows && "partial";
}

// intention: the one that decides, if any. The result is undefined if it depends on a default that is not known.
function verdictOf({ Action, Permissions } = {}, defaultAllows) {
  if (Permissions?.length) return verdictOfPermissions(Permissions, defaultAllows);
  const allows = Action ? Action === "allow" : defaultAllows;
  return allows === undefined ? undefined : allows ? "allowed" : "denied";
}

// ofDefault: the result of readDefault, as usePolled gives it.
function decisionOf(intention, ofDefault) {
  const { SourceName = "*", DestinationName } = intention || {};
  const verdict = verdictOf(intention, ofDefault.data ?? undefined);
  const isLoading = ofDefault.data === undefined && !ofDefault.error;
  return {
    verdict: verdict || (isLoading ? "loading" : undefined),
    HasExact: SourceName !== "*" && DestinationName !== "*",
  };
}

// by: the end of the intentions that has this name. Returns {intentionOf, missing}: a function from the other end to
// the intention that decides, if any; and the verdict where an intention is needed and was not read.
function useIntentions(dc, by, name, isNeeded) {
  const { data, error } = useLive(isNeeded && url`/v1/connect/intentions/match?dc=${dc}&by=${by}&name=${name}`);
  const otherEnd = by === "source" ? "DestinationName" : "SourceName";
  const intentionOf = ({ Name, Peer = "" }) =>
    data?.[name]?.find(
      (one) => (one.SourcePeer || "") === Peer && (one[otherEnd] === "*" || sameName(one[otherEnd], Name)),
    );
  return { intentionOf, isRead: Boolean(data), missing: data || error ? undefined : "loading" };
}

// The decision on a neighbour in the servers' topology, which says only that there are permissions.
function ofTopology(
  { Name, Intention: { Allowed, HasPermissions, HasExact, DefaultAllow } },
  { intentionOf, missing },
) {
  if (!HasPermissions) return { verdict: Allowed ? "allowed" : "denied", HasExact };
  const permissions = intentionOf({ Name })?.Permissions;
  return { verdict: permissions ? verdictOfPermissions(permissions, DefaultAllow) : missing, HasExact };
}

const hasPermissions = ({ Intention }) => Intention?.HasPermissions;

// Whether the default policy of a target's datacenter allows. A check tells that only where no intention applies.
// Resolves to null if nothing tells it.
async function readDefault({ source, Name, Datacenter, hasIntention }, signal) {
  const read = (path) => readEvenIfStale(path, { signal, isStrict: true });
  if (!hasIntention)
    return (await read(url`/v1/connect/intentions/check?dc=${Datacenter}&source=${source}&destination=${Name}`))
      .Allowed;
  const { Downstreams, Upstreams } = await read(url`/v1/internal/ui/service-topology/${Name}?dc=${Datacenter}&kind=`);
  return (Downstreams?.[0] ?? Upstreams?.[0])?.Intention.DefaultAllow ?? null;
}

// Returns a function from one of the callers to the decision on its calls. The servers' topology has the declared ones.
export function useDecisionsOnCallers(dc, destination, callers) {
  const hasUndeclared = callers.some((caller) => caller.isUndeclared);
  const intentions = useIntentions(dc, "destination", destination, hasUndeclared || callers.some(hasPermissions));
  const { intentionOf, isRead, missing } = intentions;
  const hasIntention = Boolean(intentionOf({ Name: NOBODY }));
  const question = { source: NOBODY, Name: destination, Datacenter: dc, hasIntention };
  const defaultOf = usePolled(isRead && hasUndeclared ? [question] : [], readDefault);
  return (caller) => {
    if (!caller.isUndeclared) return ofTopology(caller, intentions);
    if (!isRead) return { verdict: missing };
    return decisionOf(isService(caller) ? intentionOf(caller) : undefined, defaultOf(question));
  };
}

// Returns a function from one of the targets to the decision on calls from the source; to undefined where no intention
// of this cluster applies. decided: the upstreams in the topology.
// All datacenters have the same intentions, but each has its own default policy.
export function useDecisionsOnTargets(dc, source, decided, targets) {
  const known = new Map(decided.map((upstream) => [upstream.Name.toLowerCase(), upstream]));
  const inTopology = ({ Name, Datacenter }) => Datacenter === dc && known.get(Name.toLowerCase());
  const hasIntentions = ({ Peer, isOutside }) => !Peer && !isOutside;
  const open = targets.filter((target) => hasIntentions(target) && !inTopology(target));
  const intentions = useIntentions(dc, "source", source, open.length > 0 || decided.some(hasPermissions));
  const { intentionOf, isRead, missing } = intentions;
  const questionOf = ({ Name, Datacenter }) => ({
    source,
    Name,
    Datacenter,
    hasIntention: Boolean(intentionOf({ Name })),
  });
  const defaultOf = usePolled(
    isRead ? open.filter((target) => !verdictOf(intentionOf(target))).map(questionOf) : [],
    readDefault,
    { isRemote: ({ Datacenter }) => Datacenter !== dc },
  );
  return (target) => {
    if (!hasIntentions(target)) return undefined;
    if (inTopology(target)) return ofTopology(inTopology(target), intentions);
    if (!isRead) return { verdict: missing };
    return decisionOf(intentionOf(target), defaultOf(questionOf(target)));
  };
}
