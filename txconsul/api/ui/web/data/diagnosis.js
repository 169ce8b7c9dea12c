// What is wrong in a datacenter, for the overview and for the marks in the sidebar.
import { useEffect, useMemo } from "../vendor/preact-htm.js";
import { Signal, useSignal } from "../signal.js";
import { url } from "./api.js";
import { useLive } from "./live.js";
import { storedToken } from "./token.js";

const ON_A_PAGE = { every: 3 };
const FAILING_MAX = 12;

let lastWithLeader = {};

// The doctor's diagnosis. Without a datacenter, nothing is requested. The result also has "withLeader": the last
// diagnosis with a leader that this window has read with the same token, if any.
export function useDiagnosis(dc, options = ON_A_PAGE) {
  const result = useLive(dc && url`/v1/txconsul/diagnosis?dc=${dc}`, { polls: true, ...options });
  const key = `${storedToken()?.SecretID} ${dc}`;
  if (hasJobsOfLeader(result.data?.Summary)) lastWithLeader = { key, diagnosis: result.data };
  return { ...result, withLeader: result.data && lastWithLeader.key === key ? lastWithLeader.diagnosis : undefined };
}

// The names of the agents that the leader misses in the gossip pool, as JSON. Their checks in the catalog are old.
const unseen = new Signal("[]");

// The sidebar shares them, so that a page needs no request for the diagnosis, which its token may not read.
export function useSharingOfUnseen(diagnosis) {
  const groups = (diagnosis?.Examination?.Reports || []).flatMap((report) => report.Unseen || []);
  const names = JSON.stringify(groups.flatMap((group) => group.Nodes || []));
  useEffect(() => unseen.set(names), [names]);
}

// The set of these names.
export function useUnseen() {
  const names = useSignal(unseen);
  return useMemo(() => new Set(JSON.parse(names)), [names]);
}

// Backups, replication and peers are jobs of the leader.
export const hasJobsOfLeader = (summary) => Boolean(summary?.Jobs?.some((job) => job.Node === summary.Leader));

// The number of instances that get requests. row: a service of useFailing or of healthByChecks.
const servingOf = (row) => row.Serving ?? row.Instances - row.Critical - row.Maintenance;
export const isUnavailable = (row) => servingOf(row) <= 0;

// The worst of the failing services and nodes, and how many there are.
export const useWorstOfCatalog = (dc, options = ON_A_PAGE) =>
  useLive(url`/v1/txconsul/health/failing?dc=${dc}&limit=${FAILING_MAX}`, { polls: true, ...options });

const withConsequences = (finding) => [finding, ...(finding.Consequences || [])];

// The findings that concern some areas of this datacenter, also by a consequence, or all.
export function findingsOf(diagnosis, ...areas) {
  const findings = diagnosis?.Findings || [];
  const concerns = (finding) =>
    withConsequences(finding).some((one) => areas.includes(one.Area) && !one.Datacenters?.length);
  return areas.length ? findings.filter(concerns) : findings;
}

// The findings that concern other datacenters.
export const findingsOfLinks = (diagnosis) =>
  findingsOf(diagnosis).filter((finding) =>
    withConsequences(finding).some((one) => one.Datacenters?.length || one.Area === "replication"),
  );

// A mark says how many things are unwell, and how bad the worst is. It is null if there are none.
const mark = (count, statuses) =>
  count
    ? { count, status: statuses.some((one) => ["critical", "failed"].includes(one)) ? "critical" : "warning" }
    : null;

export const markOfFindings = (findings) =>
  mark(
    findings.length,
    findings.map((finding) => finding.Severity),
  );

// The numbers of services of which no instance gets requests: {paused} are all in maintenance, and {failed} are not.
// Only the listed ones count if the servers run Consul.
export function unavailableOf(failing) {
  const listed = (failing?.Services || []).filter(isUnavailable);
  const paused = failing?.PausedServices ?? listed.filter((row) => row.Status === "maintenance").length;
  return { paused, failed: (failing?.UnavailableServices ?? listed.length) - paused };
}

// kind: "Services" or "Nodes".
export const markOfCatalog = (failing, kind) =>
  mark(
    failing?.[`Failing${kind}`] + (kind === "Services" ? unavailableOf(failing).paused : 0),
    (failing?.[kind] || []).map((row) => row.Status),
  );

export function markOfAll(diagnosis, failing) {
  const parts = [
    markOfFindings(findingsOf(diagnosis)),
    markOfCatalog(failing, "Services"),
    markOfCatalog(failing, "Nodes"),
    mark(failing?.LostServices, []),
  ];
  const marks = parts.filter(Boolean);
  return mark(
    marks.reduce((sum, { count }) => sum + count, 0),
    marks.map(({ status }) => status),
  );
}
