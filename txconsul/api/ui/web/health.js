// The health of services, instances and nodes.
import { html } from "./vendor/preact-htm.js";
import { url } from "./data/api.js";
import { isUnavailable } from "./data/diagnosis.js";
import { useLive } from "./data/live.js";
import { Status } from "./parts.js";
import { loadStyles } from "./styles.js";
import { Elapsed, dateOf } from "./time.js";

await loadStyles("catalog");

export { Status };

// In lists, the worst is first. A node has "failed" if its agent does not respond to gossip, and is "unseen" if
// the leader has not seen its agent since a start or a restore. A proxy or gateway without a check is "not checked",
// and "not known" until its checks are read.
const STATUSES = ["failed", "critical", "warning", "unseen", "maintenance", "not checked", "not known", "passing"];
const CELLS_MAX = 12; // up to so many instances, each has a cell of its own in the bar

export const rank = (status) => STATUSES.indexOf(status);
export const isFailing = (status) => rank(status) < rank("maintenance");
export const hasReason = (status) => rank(status) <= rank("maintenance"); // in a check that is not passing

const MAINTENANCE = /^_(node_maintenance$|service_maintenance:)/;
export const statusOfCheck = (check) =>
  check.Status !== "passing" && MAINTENANCE.test(check.CheckID) ? "maintenance" : check.Status;

// The worst of some checks. Maintenance explains all other failures. No checks count as passing.
export function worst(checks) {
  const statuses = (checks || []).map(statusOfCheck);
  return ["maintenance", "critical", "warning"].find((status) => statuses.includes(status)) || "passing";
}

// The same for a service of a list, which has only the numbers of its failing checks.
export const statusOf = (service) =>
  service.ChecksCritical ? "critical" : service.ChecksWarning ? "warning" : "passing";

export const ROWS_MAX = 1000; // of /v1/txconsul/health/failing

// The parameters that limit a request to a service, a node, or both.
export const onlyOf = ({ service, node }) =>
  (service ? url`&service=${service}` : "") + (node ? url`&node=${node}` : "");

// The services and nodes that are not passing: see the route in docs/reference/index.md. data is null if the
// servers cannot tell. With a service or a node, it has their instances and the times of their checks.
// options: those of useLive.
export function useFailing(dc, { limit = 100, service = "", node = "", ...options } = {}) {
  const only = onlyOf({ service, node });
  return useLive(dc && url`/v1/txconsul/health/failing?dc=${dc}&limit=${limit}` + only, { polls: true, ...options });
}

// The most characters of an output in a list. A longer one keeps its end too, which often has the cause.
const OUTPUT_MAX = 300;
export const shortened = (output) =>
  output.length > OUTPUT_MAX ? `${output.slice(0, OUTPUT_MAX / 2 - 1)}…${output.slice(-OUTPUT_MAX / 2)}` : output;

// A function that finds a service of a list among rows of useFailing.
export function healthByName(rows) {
  const byName = new Map(rows.map((row) => [row.Name.toLowerCase(), row]));
  return (service) => byName.get(service.Name.toLowerCase());
}

function merged(a, b) {
  const sums = ["InstanceCount", "ChecksCritical", "ChecksWarning", "ChecksPassing"].map((name) => [
    name,
    a[name] + b[name],
  ]);
  const lists = ["Nodes", "Tags"].map((name) => [name, [...new Set([a, b].flatMap((one) => one[name] || []))]]);
  return { ...a, ...Object.fromEntries([...sums, ...lists]) };
}

// One row for the services of a list whose names differ only in letter case. The catalog takes them for one.
export function withOneSpelling(services) {
  const groups = Map.groupBy(services, (service) => `${service.PeerName || ""} ${service.Name.toLowerCase()}`);
  return [...groups.values()].map((rows) => rows.reduce(merged));
}

// A check does not say which instance its sidecar serves. Most sidecars are named after it.
const withoutSidecar = (name = "") => name.replace(/-sidecar-proxy$/, "");
const instanceOf = (check) => `${check.Node} ${withoutSidecar(check.ServiceID)}`;

// The checks without those that the maintenance of their node or instance explains.
export function unexplained(checks) {
  const isMaintenance = (check) => statusOfCheck(check) === "maintenance";
  const paused = new Set(checks.filter(isMaintenance).map(instanceOf));
  return checks.filter(
    (check) => isMaintenance(check) || !(paused.has(instanceOf(check)) || paused.has(`${check.Node} `)),
  );
}

// The list does not say how many instances a node has, so a critical node counts as one, unless all nodes are critical.
function servingByChecks(service, checks) {
  const critical = checks.filter((check) => check.Status === "critical");
  const nodes = new Set(critical.filter((check) => !check.ServiceID).map((check) => check.Node));
  if (nodes.size === service.Nodes?.length) return 0;
  const others = critical.filter((check) => !nodes.has(check.Node)).map(instanceOf);
  return service.InstanceCount - nodes.size - new Set(others).size;
}

// What the failing checks tell about a service, for servers without /v1/txconsul/health/failing.
export function healthByChecks(checks) {
  const owned = new Map();
  for (const check of checks || []) {
    const owner = check.ServiceName
      ? `service ${withoutSidecar(check.ServiceName).toLowerCase()}`
      : `node ${check.Node}`;
    if (!owned.has(owner)) owned.set(owner, []);
    owned.get(owner).push(check);
  }
  return (service) => {
    const owners = [`service ${service.Name.toLowerCase()}`, ...(service.Nodes || []).map((node) => `node ${node}`)];
    const all = owners.flatMap((owner) => owned.get(owner) || []);
    const failing = unexplained(all);
    const [first] = failing.sort((a, b) => rank(statusOfCheck(a)) - rank(statusOfCheck(b)));
    if (!first) return undefined;
    const isComplete = all.length === service.ChecksCritical + service.ChecksWarning; // not with other names of sidecars
    const both = { Serving: servingByChecks(service, failing), Statuses: failing.map(statusOfCheck) };
    const { Node, ServiceID, Output } = first;
    if (statusOfCheck(first) === "maintenance")
      return isComplete && { ...both, Status: "maintenance", Node, ServiceID, Reason: first.Notes };
    return { ...both, Status: statusOf(service), Node, ServiceID, Check: first.Name || first.CheckID, Output };
  };
}

// "for 5 min" or "for at least 5 min". of: a row of useFailing, if something is failing.
export function Since({ of: row }) {
  if (!row) return null;
  if (!dateOf(row.Since)) return html`<span class="since">start not known</span>`;
  return html`<span class="since">for ${row.AtLeast ? "at least " : ""}<${Elapsed} time=${row.Since} /></span>`;
}

// The name of the check by which the leader reports whether an agent responds to gossip.
export const GOSSIP_CHECK = "Serf Health Status";

// Why a service or a node of useFailing is not passing, in a few words.
export function cause(row) {
  if (row.Status === "maintenance") return row.Reason;
  if (row.Status === "failed") return "Its agent does not respond";
  if (row.Check === GOSSIP_CHECK) return `Node ${row.Node} has failed`;
  const text = row.Sidecars === row.Critical + row.Warning ? `Sidecar: ${row.Check}` : row.Check;
  return row.Sidecars > 0 && isUnavailable(row) ? `${text} · DNS still serves it` : text;
}

const countsOf = ({ Instances, Critical, Warning, Maintenance }) => ({
  critical: Critical,
  warning: Warning,
  maintenance: Maintenance,
  passing: Instances - Critical - Warning - Maintenance,
});

// Whether some instance has a status other than "passing". row: a service of useFailing or of healthByChecks.
export const hasInstanceWith = (row, status) =>
  status !== "passing" && (row.Statuses?.includes(status) ?? countsOf(row)[status] > 0);

// "web-1 on node-3": where the check of a failing service is.
export const placeOf = (row) => (row.ServiceID ? `${row.ServiceID} on ${row.Node}` : row.Node);

// The share of each status among the instances of a service.
function Bar({ service }) {
  const counts = Object.entries(countsOf(service)).filter(([, count]) => count > 0);
  const text = counts.map(([status, count]) => `${count} ${status}`).join(", ");
  const cells =
    service.Instances > CELLS_MAX ? counts : counts.flatMap(([status, count]) => Array(count).fill([status, 1]));
  return html`<span class="shares" role="img" aria-label=${text} title=${text}>
    ${cells.map(([status, count]) => html`<i class=${status} style=${{ flexGrow: count }}></i>`)}</span>`;
}

// The status of a service with its proportion: "1 of 3 critical". It is filled if no instance is left to serve.
// service: a row of useFailing. Without numbers, only its status is shown.
export function ServiceHealth({ service }) {
  const { Status: status, Instances: all } = service;
  if (!all || !hasReason(status)) return html`<${Status} status=${status} />`;
  const count = countsOf(service)[status];
  const share = count < all ? `${count.toLocaleString("en")} of ` : "all ";
  const words = status === "maintenance" ? "in maintenance" : status;
  return html`<span class="health"><span class=${`state ${status}${isUnavailable(service) ? " down" : ""}`}>${
    all > 1 ? `${share}${all.toLocaleString("en")} ${words}` : status
  }</span>${all > 1 && html`<${Bar} service=${service} />`}</span>`;
}

// The note of a list's heading. all: how many there are, in words. result: of useLive.
export function attention(statuses, all, { filtered, stale }) {
  const failing = statuses.filter(isFailing).length;
  const counted = (status, words) => {
    const count = statuses.filter((one) => one === status).length;
    return count ? `, ${count.toLocaleString("en")} ${words}` : "";
  };
  const others = counted("maintenance", "in maintenance") + counted("not checked", "not checked");
  const limits = [filtered && "as far as you may read", stale && "may be outdated"].filter(Boolean);
  const caveat = limits.length ? ` (${limits.join("; ")})` : "";
  const healthy = stale || statuses.includes("not known") ? "" : ", all healthy";
  if (!failing) return `${all}${others || healthy}${caveat}`;
  return `${failing.toLocaleString("en")} of ${all} ${failing === 1 ? "needs" : "need"} attention${others}${caveat}`;
}
