// Whether the agent, the servers and their leader respond. A blocking query cannot tell: silence is its normal state.
// So a small read that needs the leader is repeated while the page is visible. If it fails, others find the cause.
import { ABOUT_UI, last, send, url } from "./api.js";
import { filesVersion, homeDatacenter } from "../options.js";
import { Signal, useSignal } from "../signal.js";

// An outage is noticed within one interval and two time limits.
const INTERVAL_MS = 2000;
const PROBE_SECONDS = 3;
const SLOW_AGENT_MS = 1000;
const CONFIRM_MS = 1000; // an outage ends after two good probes, this far apart
const RECENT_MS = 15000; // a good probe that is older does not tell when an outage began
const STEP_DOWN_MS = 5000; // a leader may go on for this long after it has lost its majority

// The causes with which not even a stale read is possible.
export const OUT_OF_REACH = ["agent", "servers", "datacenter"];

// null, or {cause, dc, title, detail, since, sinceIsKnown}. The causes are "agent", "servers" (those of the agent's
// datacenter), "datacenter" (another one), and "leader". since: by the browser's clock; if not known, when it was noticed.
export const outage = new Signal(null);
export const useOutage = () => useSignal(outage);

// True while a probe may be waiting for a connection of the browser. Queries then give theirs up, or an agent whose
// servers keep them all waiting would seem not to respond.
export const probeNeedsConnection = new Signal(false);

// The agent has other files than this page: it was upgraded. That is noticed when it comes back.
export const isOutdated = new Signal(false);

let datacenter = homeDatacenter;
let lastReport = 0;
let goodInARow = 0;
let wake = () => {};

export const probeNow = () => wake();

// The time up to which a stale response has all changes; null if its server has not had a leader since its start.
export function timeOfData(headers) {
  const age = Number(headers.get("X-Consul-LastContact"));
  if (age > Date.now()) return null; // what Consul says instead of 0
  return age || headers.get("X-Consul-KnownLeader") === "true" ? Date.now() - age : null;
}

// {response}, or {error}. A refusal is neither: somebody has responded.
async function probe(path) {
  try {
    return { response: await send(path, { secret: "", seconds: PROBE_SECONDS, isProbe: true }) };
  } catch (error) {
    return error.isOutage ? { error } : {};
  }
}

// The sessions of a node that does not exist: it needs no permission, and no work.
const smallRead = (dc) => url`/v1/session/node/txconsul-ui-probe?dc=${dc}`;
const leaderResponds = async (dc) => !(await probe(smallRead(dc))).error;

async function withoutLeader(dc, detail) {
  const { response } = await probe(`${smallRead(dc)}&stale`);
  const began = response && timeOfData(response.headers);
  return { cause: "leader", title: `${dc} has no leader`, detail, began };
}

// The error, if the agent does not respond. On a slow link, a probe may fail while other responses are arriving.
async function probeAgent() {
  const started = Date.now();
  const isArriving = () => last.part > started;
  const timer = setTimeout(() => probeNeedsConnection.set(!isArriving()), SLOW_AGENT_MS);
  const { error, response } = await probe(ABOUT_UI);
  clearTimeout(timer);
  probeNeedsConnection.set(false);
  const about = await response?.json().catch(() => null);
  if (about) isOutdated.set(about.Version !== filesVersion);
  return error && !error.status && isArriving() ? probeAgent() : error;
}

// What is wrong, from the nearest part to the farthest; null if nothing is.
async function findCause(dc) {
  const ofAgent = await probeAgent();
  if (ofAgent) return { cause: "agent", title: "The agent does not respond", detail: ofAgent.message };
  let { error, response } = await probe("/v1/status/leader");
  if (error) {
    return { cause: "servers", title: `The agent reaches no server of ${homeDatacenter}`, detail: error.message };
  }
  if (dc !== homeDatacenter) {
    ({ error, response } = await probe(url`/v1/status/leader?dc=${dc}`));
    if (error) return { cause: "datacenter", title: `The datacenter ${dc} cannot be reached`, detail: error.message };
  }
  const leader = (await response?.text())?.replaceAll('"', "").trim();
  if (leader === "") return withoutLeader(dc, "An election needs a majority of its servers.");
  if (await leaderResponds(dc)) return null;
  return { cause: "leader", title: `The leader of ${dc} does not respond`, detail: "" };
}

// The beginning stays the same while the cause changes, unless the servers have had a leader since.
function beginningOf(found, ongoing, started) {
  if (found.began - ongoing?.since > STEP_DOWN_MS) return { since: found.began, sinceIsKnown: true };
  if (ongoing?.sinceIsKnown) return ongoing;
  if (!ongoing && started - last.goodProbe < RECENT_MS) return { since: last.goodProbe, sinceIsKnown: true };
  const noticed = ongoing?.since ?? started;
  return found.began ? { since: Math.min(found.began, noticed), sinceIsKnown: true } : { since: noticed };
}

function report(found, dc, started) {
  // An outage may have ended while the page was hidden.
  const ongoing = started - lastReport < RECENT_MS ? outage.value : null;
  lastReport = Date.now();
  if (!found) {
    last.goodProbe = Date.now();
    if (++goodInARow >= 2 || !ongoing) outage.set(null);
    return;
  }
  // After a good probe it is another outage, although the banner has stayed.
  const { since, sinceIsKnown = false } = beginningOf(found, goodInARow ? null : ongoing, started);
  goodInARow = 0;
  const next = { cause: found.cause, dc, title: found.title, detail: found.detail, since, sinceIsKnown };
  if (JSON.stringify(next) !== JSON.stringify(outage.value)) outage.set(next);
}

async function probeOnce() {
  const [dc, started] = [datacenter, Date.now()];
  const wasWell = !outage.value && started - last.goodProbe < RECENT_MS;
  const found = wasWell && (await leaderResponds(dc)) ? null : await findCause(dc);
  if (dc === datacenter) report(found, dc, started);
  return dc === datacenter;
}

// The datacenter that the page shows.
export function watchDatacenter(dc) {
  if (dc === datacenter) return;
  datacenter = dc;
  last.goodProbe = 0;
  if (!["agent", "servers"].includes(outage.value?.cause)) outage.set(null);
  probeNow();
}

export async function startProbes() {
  document.addEventListener("visibilitychange", probeNow);
  for (;;) {
    if (!document.hidden && !(await probeOnce())) continue;
    await new Promise((done) => {
      const timer = setTimeout(done, outage.value && goodInARow ? CONFIRM_MS : INTERVAL_MS);
      wake = () => {
        clearTimeout(timer);
        done();
      };
    });
  }
}
