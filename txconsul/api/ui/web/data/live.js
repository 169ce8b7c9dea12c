// Data that follow their changes. Components that show the same path share one query.
import { useEffect, useState } from "../vendor/preact-htm.js";
import { read, writes } from "./api.js";
import { outage, probeNeedsConnection, probeNow } from "./connection.js";
import { LiveQuery, allowingStale, outageFor } from "./live_query.js";
import { isFrontWindow } from "./request_slots.js";
import { Signal } from "../signal.js";
import { storedToken } from "./token.js";

const CACHED_MAX = 12;
const CACHED_IN_OUTAGE_MAX = 100; // what is dropped then may be impossible to read again
const LOADING = {};

const queries = new Map(); // by token and path
let cache = new Map(); // the last results, shown at once when the user comes back to a page

// The "stale" of each result on the page that has one.
export const staleResults = new Signal([]);

function collectStale() {
  const found = [...queries.values()]
    .filter((query) => [...query.users].some((options) => !options.inSidebar))
    .map((query) => query.result.value.stale)
    .filter(Boolean);
  if (found.length || staleResults.value.length) staleResults.set(found);
}

function forEachQuery(action) {
  for (const query of [...queries.values()]) action(query);
}

// After a login, a logout, or a change that makes earlier results wrong. Running queries keep the old map.
export function clearCache() {
  cache = new Map();
}

// End all pauses, so that everything is read again.
export function tryNow() {
  probeNow();
  forEachQuery((query) => query.refresh());
}

// Read one path again, if it is shown.
export const refresh = (path) => forEachQuery((query) => query.path === path && query.refresh());

function startQuery(key, path, options) {
  const results = cache;
  const query = new LiveQuery(path, results.get(key));
  query.users.add(options);
  query.result.listen(collectStale);
  queries.set(key, query);
  query.run().then(() => {
    results.delete(key);
    if (query.result.value.data !== undefined) results.set(key, { result: query.result.value, time: query.time });
    while (results.size > (outage.value ? CACHED_IN_OUTAGE_MAX : CACHED_MAX))
      results.delete(results.keys().next().value);
  });
  return query;
}

// Returns the function that ends it.
function follow(key, path, options, show) {
  const query = queries.get(key) || startQuery(key, path, options);
  query.join(options);
  collectStale();
  const stopListening = query.result.listen(show);
  show(query.result.value);
  return () => {
    stopListening();
    query.users.delete(options);
    if (!query.users.size) {
      queries.delete(key);
      query.stop();
    }
    collectStale();
  };
}

// The result at a path: {data, filtered, stale}, {error}, or {} while it is loading. data is null where there is nothing.
// stale: null, or {time} if the data may be old: they have all changes up to that time of the browser's
// clock, which is null if not known.
// polls: for a result with parts that change without its index. every: the seconds between two polls.
// seconds: the time limit of a request. inSidebar: its age does not count as the age of the page.
// inForm: the data stay if the token is gone, so that the form does.
export function useLive(path, { polls = false, every, seconds, inSidebar, inForm } = {}) {
  const key = path && `${storedToken()?.SecretID} ${path}`;
  const [shown, show] = useState(null);
  useEffect(() => {
    if (!key) return undefined;
    return follow(key, path, { polls, every, seconds, inSidebar, inForm }, (result) => show({ key, result }));
  }, [key]);
  if (shown && shown.key === key) return shown.result;
  return queries.get(key)?.result.value || cache.get(key)?.result || LOADING;
}

// Read once, and without a leader from any server. Not for what a form compares before it saves.
export async function readEvenIfStale(path, options) {
  try {
    if (!outageFor(path)) return await read(path, options);
  } catch (error) {
    if (!error.isOutage) throw error;
  }
  return read(allowingStale(path), options);
}

let cause = null;
outage.listen((next) => {
  if (next?.cause === cause) return;
  cause = next?.cause;
  forEachQuery((query) => query.outageChanged());
});
writes.listen(() => forEachQuery((query) => query.refresh()));
isFrontWindow.listen(() => forEachQuery((query) => query.frontWindowChanged()));
probeNeedsConnection.listen(() => forEachQuery((query) => query.connectionNeedChanged()));
document.addEventListener("visibilitychange", () => forEachQuery((query) => query.visibilityChanged()));
