// The side of the overview: servers, background jobs and certificates.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { now } from "../../data/clock.js";
import { hasJobsOfLeader } from "../../data/diagnosis.js";
import { useLive } from "../../data/live.js";
import { plural } from "../../parts.js";
import { usePermissions } from "../../data/permission_checks.js";
import { address } from "../../router.js";
import { Ago, Elapsed, Until, dateAndTime, dateOf } from "../../time.js";
import { Current, Sign, Tile, serversAddress, useIsOutdated } from "./cluster_parts.js";
import { Condition, roleOf, signOf } from "./server_state.js";

const SIGNS = { ok: "passing", retrying: "warning", failing: "critical", waiting: "unknown" };
const ORDER = ["failing", "retrying", "ok", "waiting"];
const PATH_MAX = 24;
const MESH_ROOT = "root certificate of the service mesh";
const SHOWN_MAX = 4; // rows of a group, unless more are unwell
// By the name of a job. The others have the group "other".
const GROUPS = {
  backup: "backups",
  replication: "replication",
  kv_replication: "replication",
  peering: "peers",
  peering_updates: "peers",
};

export const isUnwell = (job) => ["failing", "retrying"].includes(job.State);
const capitalized = (words) => words.replace(/^[a-z](?![A-Z])/, (letter) => letter.toUpperCase()); // not "gRPC"
const milliseconds = (seconds) => seconds * 1000;

// The jobs of a group, the worst first.
const jobsOf = (summary, group) =>
  (summary?.Jobs || [])
    .filter((job) => (GROUPS[job.Name] || "other") === group)
    .sort((a, b) => ORDER.indexOf(a.State) - ORDER.indexOf(b.State));

// Why the leader's jobs are not known; empty if they are.
function whyUnknown(summary) {
  if (!summary?.Leader) return "Not known without a leader";
  return hasJobsOfLeader(summary) ? "" : "Not known: the leader does not report it";
}

// While no leader reports its jobs, they are taken from an earlier diagnosis, and are stale. Returns {jobs, stale}.
function jobsOfLeader(summary, withLeader, group) {
  const jobs = jobsOf(summary, group);
  const earlier = jobs.length || hasJobsOfLeader(summary) ? [] : jobsOf(withLeader?.Summary, group);
  return earlier.length ? { jobs: earlier, stale: { time: withLeader.Time } } : { jobs };
}

// more: a second line.
const Row = ({ status, name, to, note, more, children }) => html`<li><${Sign} status=${status} />
  <span class="name">${to ? html`<a href=${to}>${name}</a>` : name}${note && html` <span class="soft">${note}</span>`}</span>
  <span class=${`detail ${status}`}>${children}</span>${more && html`<span class="soft more">${more}</span>`}</li>`;

const Group = ({
  title,
  to,
  empty,
  stale,
  rows,
  more = [],
}) => html`<section class="group" aria-label=${`State of ${title}`}>
  <div class="line"><h2>${to ? html`<a href=${to}>${title}</a>` : title}</h2>
    ${stale && html`<span class="soft">last known, <${Ago} time=${stale.time} /></span>`}
    ${!rows.length && !more.length && html`<span class="soft">${empty}</span>`}</div>
  ${rows.length > 0 && html`<ul>${rows}</ul>`}
  ${
    more.length > 0 &&
    html`<details><summary>${rows.length ? `${more.length} more` : `${plural(more.length, "job")}, none failing`}</summary>
      <ul>${more}</ul></details>`
  }</section>`;

function Result({ job }) {
  const connected = useIsOutdated() ? "was connected" : "connected";
  if (job.State === "waiting") return "no result yet";
  if (job.State === "ok")
    return job.Name === "peering" ? connected : html`<${Ago} time=${milliseconds(job.LastSuccess)} />`;
  return job.FailingSince ? html`${job.State} for <${Elapsed} time=${milliseconds(job.FailingSince)} />` : job.State;
}

// A long directory is named by its end.
function destinationOf({ Subject: destination }) {
  const end = destination.length > PATH_MAX && destination.match(/^\/.+(\/[^/]+\/[^/]+)$/)?.[1];
  return { name: html`<span title=${destination}>${end ? `…${end}` : destination}</span>` };
}

// describe: gives the name, note and address of a job's row.
function Jobs({ jobs, describe, shown = SHOWN_MAX, ...properties }) {
  const rows = jobs.map(
    (job) => html`<${Row} status=${SIGNS[job.State]} ...${describe(job)}><${Result} job=${job} /><//>`,
  );
  const count = Math.max(shown, jobs.filter(isUnwell).length);
  return html`<${Current} of=${properties}>
    <${Group} rows=${rows.slice(0, count)} more=${rows.slice(count)} ...${properties} /><//>`;
}

function Servers({ dc, summary }) {
  const row = (server) => html`<${Row} status=${signOf(server)} name=${server.Name} note=${roleOf(server)}>
    <${Condition} server=${server} leader=${summary.Leader} /><//>`;
  return html`<${Group} title="Servers" to=${serversAddress(dc)} empty="Not known" rows=${(summary.Servers || []).map(row)} />`;
}

// What tells a root from the one that it has replaced. roots: those of the mesh.
function identityOf({ Name, Begins }, roots) {
  const begins = /^root |authority$/.test(Name) && dateOf(Begins);
  const root = Name === MESH_ROOT && roots.find((one) => one.Active && dateOf(one.NotBefore) - begins === 0);
  return begins && html`valid from ${dateAndTime(begins)}${root && html`<br />ID ${root.ID}`}`;
}

function Certificates({ dc, summary }) {
  const certificates = [...(summary.Certificates || [])].sort((a, b) => new Date(a.Ends) - new Date(b.Ends));
  const hasMesh = certificates.some(({ Name }) => Name === MESH_ROOT);
  const roots = useLive(hasMesh && url`/v1/connect/ca/roots?dc=${dc}`, { polls: true }).data?.Roots || [];
  const rows = certificates.map((certificate) => {
    const { Name: name, Nodes: nodes, Ends: ends, Expiring: expiring } = certificate;
    const expired = new Date(ends) < now();
    return html`<${Row} status=${expired ? "critical" : expiring ? "warning" : "passing"} name=${capitalized(name)}
      note=${nodes?.length === 1 && nodes[0]} more=${identityOf(certificate, roots)}>
      ${expired ? "ended" : "ends"} <${Until} time=${ends} /><//>`;
  });
  const isShown = (_, i) => i < SHOWN_MAX || certificates[i].Name === MESH_ROOT;
  return html`<${Group} title="Certificates" empty=${whyUnknown(summary) || "Not configured"}
    rows=${rows.filter(isShown)} more=${rows.filter((row, i) => !isShown(row, i))} />`;
}

export function Cluster({ dc, summary, withLeader }) {
  const unknown = whyUnknown(summary);
  const mayReadPeers = usePermissions(dc, [["peering", "read"]]).all;
  const of = (group) => jobsOfLeader(summary, withLeader, group);
  const bySubject = (job) => ({ name: job.Subject || job.Title });
  const ofPeer = (job) => ({
    ...bySubject(job),
    note: job.Subject && job.Name !== "peering" && job.Title,
    to: job.Subject && address(dc, "peers", job.Subject),
  });
  return html`<div class="list panel"><${Servers} dc=${dc} summary=${summary} />
    <${Jobs} title="Backups" ...${of("backups")} describe=${destinationOf} empty=${unknown || "Not configured"} />
    <${Jobs} title="Replication" ...${of("replication")} describe=${bySubject} empty=${unknown || `None into ${dc}`} />
    <${Jobs} title="Peers" to=${address(dc, "peers")} ...${of("peers")}
      describe=${ofPeer}
      empty=${unknown || (mayReadPeers ? "Not configured" : "Needs peering:read")} />
    <${Certificates} dc=${dc} summary=${summary} />
    <${Jobs} title="Other jobs" jobs=${jobsOf(summary, "other")} shown=${0} empty="Not known"
      describe=${(job) => ({ name: [job.Title, job.Subject].filter(Boolean).join(": "), note: job.Node })} /></div>`;
}

// The age of the newest backup, at the destination that is furthest behind. unknown: what to say without a summary.
export function BackupTile({ summary, withLeader, unknown }) {
  const { jobs, stale } = jobsOfLeader(summary, withLeader, "backups");
  const isOutdated = useIsOutdated() || stale;
  if (!jobs.length) {
    return html`<${Tile} title="Last backup" status="unknown" value="–"
      note=${summary ? whyUnknown(summary) || "Not configured" : unknown} />`;
  }
  const time = milliseconds(Math.min(...jobs.map((job) => job.LastSuccess)));
  const failing = jobs.filter(isUnwell).length;
  const good = !time ? "None is known yet" : isOutdated ? "The last one known" : "Written and verified";
  const bad = jobs.length > 1 ? `${failing} of ${jobs.length} destinations fail` : "The last attempt failed";
  return html`<${Tile} title="Last backup" status=${failing || (time && !isOutdated) ? SIGNS[jobs[0].State] : "unknown"}
    value=${time ? html`<${Elapsed} time=${time} />` : "–"} unit=${time ? "ago" : ""}
    note=${failing ? bad : good} />`;
}
