// The last changes of checks, and the checks that are flapping.
import { html, useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Status } from "../../health.js";
import { keyOf } from "../../instances.js";
import { plural } from "../../parts.js";
import { Ago, dateAndTime, dateOf } from "../../time.js";

const POLL_SECONDS = 5;
const ROWS_MAX = 200; // of /v1/txconsul/health/changes
const SIDECAR = /-sidecar-proxy$/;

// Without a node, only the flapping checks are listed. dc is null for a peer.
export const useChanges = (dc, node) =>
  useLive(dc && url`/v1/txconsul/health/changes?dc=${dc}&limit=${ROWS_MAX}` + (node ? url`&node=${node}` : ""), {
    polls: true,
    every: node ? POLL_SECONDS : undefined,
  });

// Functions that say whether a check is flapping, or one of a node, or one of a service. They take a check or a name.
export function useFlapping(dc) {
  const { data } = useChanges(dc);
  return useMemo(() => {
    const rows = data?.Checks || [];
    const checks = new Set(rows.map((row) => keyOf(row.Node, row.CheckID)));
    const nodes = new Set(rows.map((row) => keyOf(row.Node)));
    const services = new Set(rows.map((row) => keyOf((row.ServiceName || "").replace(SIDECAR, ""))));
    return {
      check: (check) => checks.has(keyOf(check.Node, check.CheckID)),
      node: (name) => nodes.has(keyOf(name)),
      service: (name) => services.has(keyOf(name)),
    };
  }, [data]);
}

export const Flapping = () =>
  html`<span class="state warning flapping" title="A check changes its status again and again">flapping</span>`;

// For the note of a heading.
export const flappingNote = (count) => (count ? `, ${count.toLocaleString("en")} flapping` : "");

const Change = ({ change }) => html`<li><${Status} status=${change.Status} />
  <span class="since">${dateAndTime(new Date(change.Time))}</span>${change.Output && html`<code>${change.Output}</code>`}</li>`;

// row: a check of useChanges.
export function Changes({ row }) {
  if (!row?.Changes?.length) return null;
  return html`<details class="changes"><summary>
      <span class="steps" aria-hidden="true">${row.Changes.toReversed().map((change) => html`<i class=${change.Status}></i>`)}</span>
      ${row.Changes.length > 1 ? `Last ${plural(row.Changes.length, "change")}, the latest` : "Changed"}${" "}
      <${Ago} time=${row.Changes[0].Time} /></summary>
    <ol>${row.Changes.map((change) => html`<${Change} change=${change} />`)}</ol></details>`;
}

// How far the changes are known. result: of useChanges.
export function ChangesNote({ result: { data, error } }) {
  if (error) return html`<p class="soft below">The changes of checks cannot be read: ${error.message}</p>`;
  if (data === null)
    return html`<p class="soft below">The changes of checks are not known: the servers run Consul.</p>`;
  if (!dateOf(data?.Since)) return null;
  const limit = data.Total > data.Checks.length && `, and shown for ${data.Checks.length} of ${data.Total} checks`;
  return html`<p class="soft below">Changes are known since ${dateAndTime(dateOf(data.Since))}${limit}.</p>`;
}
