// The state of an edge, for the topology and the routing alike. These functions know nothing of the page.

// Each state's kind of line, its label, and its label while the data are old. The most urgent one is first.
const STATES = {
  denied: ["denied", "denied", "was denied"],
  conflict: ["failing", "conflict", "had a conflict"],
  failing: ["failing", "failing", "was failing"],
  partlyFailing: ["failing", "partly failing", "was partly failing"],
  loading: ["unknown", "loading"],
  unknown: ["unknown", "unknown"],
  healthUnknown: ["unknown", "health unknown"],
  notChecked: ["unknown", "not checked"],
  peerDecides: ["unknown", "peer decides"],
  partial: ["partial", "partly allowed", "was partly allowed"],
  allowed: ["open", "allowed", "was allowed"],
  linked: ["open", "linked", "was linked"],
  routed: ["open", "", "was in use"],
  inUse: ["open", "in use", "was in use"],
  failsOver: ["partial", "fails over", "was failing over"],
  deniedFailover: ["denied", "failover, denied"],
  failover: ["standby", "failover", "was not used"],
  unused: ["standby", "not used", "was not used"],
  idle: ["standby", "no call for a day"],
  unreached: ["standby", "never reached"],
  outside: ["standby", "not in the mesh"],
};
const ORDER = Object.keys(STATES);
const QUIET = ["loading", "allowed", "linked", "routed"];
const WORKING = ["partial", "allowed", "linked", "routed", "inUse"];
const WITHOUT_REQUESTS = ["conflict", "unused", "idle", "unreached", "outside"];

export const isDown = (health) => health.usable === 0;
const isLoading = (health) => health.usable === undefined && !health.unknown;

function stateOf({ verdict, share, health, before = [], after = [] }) {
  if (WITHOUT_REQUESTS.includes(share)) return share;
  if (before.some(({ usable }) => usable > 0)) return verdict === "denied" ? "deniedFailover" : "failover";
  const getsRequests = share === "some" && before.every(isDown);
  if (getsRequests && isDown(health) && !after.every(isDown)) return "failsOver";
  if (verdict === "denied") return "denied";
  if (getsRequests && (isDown(health) || health.isCutOff)) return "failing";
  if ([verdict, share].includes("loading") || [health, ...before].some(isLoading)) return "loading";
  if (!getsRequests || !verdict) return "unknown";
  if (health.usable === undefined) return "healthUnknown";
  if (health.isNotChecked) return "notChecked";
  return before.length && !["partial", "peerDecides"].includes(verdict) ? "inUse" : verdict;
}

// Returns {kind, label, quiet} for the ways on which requests can pass an edge. A way has these fields:
// - verdict, of intentions: "allowed", "partial" or "denied"; "linked" or "routed" where they do not decide;
//   "peerDecides" where those of a peer do.
// - share, of the requests: "some", or one of WITHOUT_REQUESTS. Both may be "loading", or undefined if not known.
// - health: that of its target, from useTargetHealth.
// - before, after: the health of the targets that a failover tries earlier and later.
export function edgeOf(...ways) {
  const states = new Set(ways.map(stateOf));
  const works = WORKING.some((state) => states.has(state));
  if (works && [states.delete("failing"), states.delete("conflict")].includes(true)) states.add("partlyFailing");
  const state = ORDER.find((one) => states.has(one));
  const [kind, label, oldLabel = label] = STATES[state];
  const isOld = ways.some(({ health, before = [] }) => [health, ...before].some((one) => one.isOld));
  if (!isOld) return { kind, label, quiet: QUIET.includes(state) };
  return { kind: WORKING.includes(state) ? "unknown" : kind, label: oldLabel };
}

// The way to one of the targets that a failover tries in turn, without its verdict and share.
export const wayTo = (position, healths) => ({
  health: healths[position],
  before: healths.slice(0, position),
  after: healths.slice(position + 1),
});
