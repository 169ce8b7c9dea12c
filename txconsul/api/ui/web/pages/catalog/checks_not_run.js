// The checks of nodes without an agent that nothing runs.
import { html, useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { ROWS_MAX, onlyOf } from "../../health.js";
import { keyOf } from "../../instances.js";

const POLL_SECONDS = 5;

// A function from a check to its row with the Reason, if nothing runs it. Without dc, nothing is requested.
export function useNotRun(dc, only) {
  const path = dc && url`/v1/txconsul/health/not-run?dc=${dc}&limit=${ROWS_MAX}` + onlyOf(only);
  const { data } = useLive(path, { polls: true, every: POLL_SECONDS });
  return useMemo(() => {
    const rows = new Map((data?.Checks || []).map((row) => [keyOf(row.Node, row.CheckID), row]));
    return (check) => rows.get(keyOf(check.Node, check.CheckID));
  }, [data]);
}

export const NotRun = () =>
  html`<span class="state warning not-run" title="Nothing runs a check, so its status may be outdated">not run</span>`;
