// Results that take more than one request of a path, and are read again every few seconds.
import { useEffect, useState } from "../vendor/preact-htm.js";
import { useOutage } from "./connection.js";
import { followsChanges } from "../settings.js";
import { storedToken } from "./token.js";

const POLL_SECONDS = 10;
const KEPT_MAX = 500;

const kept = new Map(); // the last data by token and question, for a page that the user comes back to in an outage

function keep(key, data) {
  kept.delete(key);
  kept.set(key, data);
  if (kept.size > KEPT_MAX) kept.delete(kept.keys().next().value);
}

let lastRemote = Promise.resolve();

// Another datacenter may never respond. So all questions to others take turns, and hold one connection together.
function inTurn(ask) {
  const result = lastRemote.then(ask);
  lastRemote = result.catch(() => {});
  return result;
}

// Calls ask(question, signal) for one question after the other, so that they need one of the browser's connections.
// Returns a function from a question to {data, error}. After an error, data are the earlier ones, if there are any.
// version: when it changes, all are asked again at once. every: the seconds between two rounds.
// isRemote: tells whether a question goes to another datacenter than that of the page.
export function usePolled(questions, ask, { version, every = POLL_SECONDS, isRemote = () => false } = {}) {
  const [results, setResults] = useState({});
  const keys = [...new Set(questions.map((question) => JSON.stringify(question)))];
  const outage = useOutage();
  const scope = `${storedToken()?.SecretID} ${ask.name} `;
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    // Remote questions come last. Those without a result come first, so that a list that keeps changing is completed too.
    const order = (a, b) => isRemote(JSON.parse(a)) - isRemote(JSON.parse(b)) || (a in results) - (b in results);
    const askAll = async () => {
      for (const key of keys.toSorted(order)) {
        const question = JSON.parse(key);
        const askNow = () => ask(question, stop.signal);
        const result = await (isRemote(question) ? inTurn(askNow) : askNow()).then(
          (data) => ({ data }),
          (error) => ({ error }),
        );
        if (stop.signal.aborted) return;
        if (!result.error) keep(scope + key, result.data);
        setResults((before) => ({ ...before, [key]: { data: before[key]?.data, ...result } }));
      }
      if (followsChanges()) timer = setTimeout(askIfVisible, every * 1000);
    };
    const askIfVisible = () =>
      document.hidden
        ? document.addEventListener("visibilitychange", askAll, { once: true, signal: stop.signal })
        : askAll();
    askIfVisible();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [keys.toSorted().join(), outage?.cause, version]);
  return (question) => {
    const key = JSON.stringify(question);
    const { data, error } = results[key] || {};
    if (data !== undefined || !outage || !kept.has(scope + key)) return { data, error };
    return { data: kept.get(scope + key), error: error || new Error(`${outage.title}.`) };
  };
}
