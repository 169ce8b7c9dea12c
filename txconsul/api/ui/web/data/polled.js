// Results that take more than one request of a path, and are read again every few seconds.
import { useEffect, useState } from "../vendor/preact-htm.js";
import { useOutage } from "./connection.js";
import { followsChanges } from "../settings.js";

const REFRESH_MS = 10000;

// Calls ask(question, signal) for one question after the other, so that they need one of the browser's connections.
// Returns a function from a question to {data, error}. After an error, data are the earlier ones, if there are any.
// version: when it changes, all are asked again at once.
export function usePolled(questions, ask, version) {
  const [results, setResults] = useState({});
  const keys = [...new Set(questions.map((question) => JSON.stringify(question)))];
  const outage = useOutage();
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    const askAll = async () => {
      // Those without a result come first, so that a list that keeps changing is completed too.
      for (const key of keys.toSorted((a, b) => (a in results) - (b in results))) {
        const result = await ask(JSON.parse(key), stop.signal).then(
          (data) => ({ data }),
          (error) => ({ error }),
        );
        if (stop.signal.aborted) return;
        setResults((before) => ({ ...before, [key]: { data: before[key]?.data, ...result } }));
      }
      if (followsChanges()) timer = setTimeout(askIfVisible, REFRESH_MS);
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
  return (question) => results[JSON.stringify(question)] || {};
}
