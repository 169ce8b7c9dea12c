// The servers of a diagnosis, in words.
import { html } from "../../vendor/preact-htm.js";
import { findingsOf, markOfFindings } from "../../data/diagnosis.js";
import { plural } from "../../parts.js";
import { Ago, dateOf } from "../../time.js";
import { Tile, useIsOutdated } from "./cluster_parts.js";

const ROLES = { "read-replica": "read replica", removed: "removed", unknown: "role not known" };

export const roleOf = (server) => ROLES[server.Role] || server.Role;

export const signOf = (server) => (server.Healthy ? "passing" : server.Status === "alive" ? "warning" : "critical");

export function Condition({ server, leader }) {
  const isOutdated = useIsOutdated();
  if (server.Healthy) return isOutdated ? "was healthy" : "healthy";
  if (server.Status === "failed")
    return dateOf(server.FailedAt) ? html`failed <${Ago} time=${server.FailedAt} />` : "failed";
  if (server.Status !== "alive") return "does not respond";
  return leader ? "does not keep up" : "has no leader";
}

function toleranceOf({ Leader: leader, FailureTolerance: spare }) {
  if (typeof spare !== "number") return "Tolerance not known";
  if (!leader) return "No leader";
  return spare ? `Survives the failure of ${plural(spare, "server")}` : "A server failure would cause an outage";
}

// unknown: what to say if the diagnosis has no servers.
export function ServersTile({ diagnosis, to, unknown }) {
  const isOutdated = useIsOutdated();
  const servers = diagnosis?.Summary?.Servers;
  const mark = markOfFindings(findingsOf(diagnosis, "servers"));
  if (!servers?.length) {
    return html`<${Tile} title="Servers" status=${mark?.status || "unknown"} value="–" to=${to}
      note=${unknown} />`;
  }
  const note = isOutdated ? "May be outdated" : toleranceOf(diagnosis.Summary);
  if (!diagnosis.Summary.Leader) {
    const alive = servers.filter((server) => server.Status === "alive").length;
    return html`<${Tile} title="Servers" status="critical" value=${alive} unit=${`of ${servers.length} responding`} to=${to}
      note=${note} />`;
  }
  const healthy = servers.filter((server) => server.Healthy).length;
  const status = mark?.status || (healthy === servers.length ? "passing" : "warning");
  return html`<${Tile} title="Servers" status=${status} value=${healthy} unit=${`of ${servers.length} healthy`} to=${to}
    note=${note} />`;
}
