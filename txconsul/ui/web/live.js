// Data that follow their changes: by blocking queries or, where the API has no index, by asking again.
import { useEffect, useState } from "./vendor/preact-htm.js";
import { parseBody, send } from "./api.js";
import { followsChanges } from "./settings.js";
import { storedToken } from "./token.js";

const RETRY_MS = 2000; // after a lost connection
const POLL_MS = 10000; // where there is no index, or after a refusal
const ERROR_MS_MAX = 30000; // the pause doubles with each error, up to this
const THROTTLE_MS = 250; // between two changes, so that quick ones do not keep the page busy
const TOO_MANY_REQUESTS = 429;
const CACHED_MAX = 12;

let cache = new Map(); // the last results, shown at once when the user comes back to a page
const listeners = new Set();
const pauses = new Set(); // functions that end them
let problem = null;

function remember(results, path, result) {
  results.delete(path);
  results.set(path, result);
  if (results.size > CACHED_MAX) results.delete(results.keys().next().value);
}

// After a login or logout. A result that is still under way belongs to the old token, and to the old map.
export function clearCache() {
  cache = new Map();
}

function report(next) {
  if (next === problem) return;
  problem = next;
  for (const listener of listeners) listener(problem);
}

// Why the shown data may be old: a text, or null.
export function useProblem() {
  const [shown, show] = useState(problem);
  useEffect(() => {
    listeners.add(show);
    return () => listeners.delete(show);
  }, []);
  return shown;
}

// End all pauses, so that everything is asked again.
export function tryNow() {
  for (const end of [...pauses]) end();
}

function pause(milliseconds, signal) {
  return new Promise((done) => {
    const end = () => {
      clearTimeout(timer);
      pauses.delete(end);
      signal.removeEventListener("abort", end);
      done();
    };
    const timer = setTimeout(end, milliseconds);
    pauses.add(end);
    signal.addEventListener("abort", end);
  });
}

function untilVisible(signal) {
  if (!document.hidden) return undefined;
  return new Promise((done) => {
    const look = () => {
      if (document.hidden && !signal.aborted) return;
      document.removeEventListener("visibilitychange", look);
      signal.removeEventListener("abort", look);
      done();
    };
    document.addEventListener("visibilitychange", look);
    signal.addEventListener("abort", look);
  });
}

// Browsers open six connections to a host. A page in the background gives its own back.
async function ask(path, signal) {
  const request = new AbortController();
  const end = () => {
    if (signal.aborted || document.hidden) request.abort();
  };
  signal.addEventListener("abort", end);
  document.addEventListener("visibilitychange", end);
  try {
    const response = await send(path, { signal: request.signal });
    return { response, body: parseBody(await response.text()) };
  } finally {
    signal.removeEventListener("abort", end);
    document.removeEventListener("visibilitychange", end);
  }
}

async function follow(path, polls, signal, show) {
  const results = cache;
  let index = 0;
  let hasResult = results.has(path);
  let errors = 0;
  while (!signal.aborted) {
    await untilVisible(signal);
    if (signal.aborted) return;
    try {
      const query = index ? `${path.includes("?") ? "&" : "?"}index=${index}&wait=60s` : "";
      const { response, body } = await ask(path + query, signal);
      if (signal.aborted) return;
      report(null);
      errors = 0;
      const next = polls ? 0 : Number(response.headers.get("X-Consul-Index")) || 0;
      if (!index || next !== index) {
        // Consul does not tell anonymous requests that something was left out.
        const anonymous = !storedToken() && response.headers.get("X-Consul-Default-Acl-Policy") === "deny";
        const filtered = anonymous || response.headers.get("X-Consul-Results-Filtered-By-ACLs") === "true";
        const result = { data: body, filtered };
        remember(results, path, result);
        hasResult = true;
        show(result);
      }
      if (!followsChanges()) return;
      index = next < index ? 0 : next; // an index that went back means a restored cluster
      await pause(next ? THROTTLE_MS : POLL_MS, signal);
    } catch (error) {
      if (signal.aborted) return;
      if (error.name === "AbortError") continue;
      index = 0;
      const pauseFrom = (first) => pause(Math.min(first * 2 ** errors++, ERROR_MS_MAX), signal);
      if (error.status === 404) {
        report(null);
        show({ data: null });
        errors = 0;
        await pause(POLL_MS, signal);
      } else if (error.status >= 400 && error.status < 500 && error.status !== TOO_MANY_REQUESTS) {
        report(null);
        show({ error });
        await pauseFrom(POLL_MS);
      } else {
        report(error.status ? error.message : "The agent cannot be reached.");
        if (error.status && !hasResult) show({ error });
        await pauseFrom(RETRY_MS);
      }
    }
  }
}

// The result at a path: {data}, {error}, or {} while it is loading. data is null where there is nothing.
// polls: for a result with parts that change without its index.
export function useLive(path, { polls = false } = {}) {
  const [result, show] = useState(null);
  useEffect(() => {
    if (!path) return undefined;
    const stop = new AbortController();
    follow(path, polls, stop.signal, (next) => show({ ...next, path }));
    return () => stop.abort();
  }, [path]);
  return result && result.path === path ? result : cache.get(path) || {};
}
