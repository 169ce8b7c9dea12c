// Results that are read once, one part after the other: searches and histories.
import { useEffect, useMemo, useRef, useState } from "../../vendor/preact-htm.js";
import { useOutage } from "../../data/connection.js";
import { messageOf, notify } from "../../dialog.js";

// Returns {data: [part, ...], error, busy, more}. more() reads the next part; if that fails, the others stay.
// readPart(previous, signal): previous is undefined at first. It starts again when the name changes, and after an error
// when an outage begins or ends.
// goesOn(parts): whether to read the next part without being asked. wait: milliseconds before the first.
export function useParts(name, readPart, { goesOn = () => false, wait = 0 } = {}) {
  const [state, setState] = useState({ busy: true });
  const [attempts, setAttempts] = useState(0);
  const reading = useRef();
  const readMore = async (parts) => {
    const { signal } = reading.current;
    setState((shown) => ({ data: shown.data, busy: true }));
    try {
      for (let busy = true; busy;) {
        parts = [...parts, await readPart(parts.at(-1), signal)];
        signal.throwIfAborted();
        busy = goesOn(parts);
        setState({ data: parts, busy });
      }
    } catch (error) {
      if (signal.aborted) return;
      setState(parts.length ? { data: parts } : { error });
      if (parts.length) notify(messageOf(error), "critical");
    }
  };
  useEffect(() => {
    const request = new AbortController();
    reading.current = request;
    setState((shown) => ({ data: shown.data, busy: true }));
    const timer = setTimeout(() => readMore([]), wait);
    return () => {
      clearTimeout(timer);
      request.abort();
    };
  }, [name, attempts]);
  const cause = useOutage()?.cause;
  const causeAtStart = useMemo(() => cause, [name, attempts]);
  useEffect(() => {
    if (state.error && cause !== causeAtStart) setAttempts(attempts + 1);
  }, [cause, state.error]);
  return { ...state, more: () => state.busy || readMore(state.data) };
}
