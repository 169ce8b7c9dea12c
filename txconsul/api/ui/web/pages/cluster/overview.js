// The first page: what is wrong, since when, and what to do. It needs no leader.
import { html } from "../../vendor/preact-htm.js";
import { findingsOf, markOfAll, unavailableOf, useDiagnosis, useWorstOfCatalog } from "../../data/diagnosis.js";
import { useWithGoneAgents } from "../../data/members.js";
import { Heading, plural } from "../../parts.js";
import { Ago } from "../../time.js";
import { openLogin, storedToken } from "../../data/token.js";
import { Current, Sign, Tiles, isDenied, isOld, serversAddress } from "./cluster_parts.js";
import { useConsulCatalog } from "./consul_catalog.js";
import { Findings } from "./findings.js";
import { CatalogTile, FailingCatalog, readsAll } from "./overview_catalog.js";
import { BackupTile, Cluster, isUnwell } from "./overview_cluster.js";
import { Probes } from "./probes.js";
import { ServersTile } from "./server_state.js";
import { Timeline } from "./timeline.js";

const isLoading = (result) => result.data === undefined && !result.error;
const unwellJobs = (diagnosis) =>
  (diagnosis?.Summary?.Jobs || []).filter(isUnwell).length || diagnosis?.Retrying?.length || 0;

// In a few words, for a tile.
function whyUnknown(result) {
  if (isLoading(result)) return "Loading…";
  return isDenied(result) ? "No permission" : "Not known";
}

// Sentences on what the page cannot know.
function gapsOf(doctor, catalog) {
  const gaps = [];
  if (isDenied(doctor)) {
    const lacks = storedToken() ? "Your token lacks" : "Without a login you lack";
    const reason = /not found/i.test(doctor.error.message)
      ? "Your token is not valid"
      : `${lacks} the permission operator:read`;
    gaps.push(
      `${reason}, so servers, backups, replication, peers and certificates were not checked, and there is no timeline.`,
    );
  } else if (doctor.error) gaps.push(`The cluster could not be examined: ${doctor.error.message}`);
  else if (doctor.data === null) gaps.push("The agent cannot examine the cluster.");
  if (catalog.error) gaps.push(`The health of services and nodes is not known: ${catalog.error.message}`);
  else if (catalog.data && !readsAll(catalog.data))
    gaps.push("Only services and nodes that your token may read were checked. That needs service:read and node:read.");
  return gaps;
}

function countsOf(diagnosis, failing) {
  const counts = [
    [findingsOf(diagnosis).length, "finding"],
    [failing?.FailingServices, "failing service"],
    [failing?.FailingNodes, "failing node"],
    [
      unavailableOf(failing).paused,
      "service with all instances in maintenance",
      "services with all instances in maintenance",
    ],
    [failing?.LostServices, "service removed with its node", "services removed with their nodes"],
  ];
  return counts
    .filter(([count]) => count)
    .map((count) => plural(...count))
    .join(", ");
}

// [status, headline, note]. It says "healthy" only if everything is known, and current.
function verdictOf(dc, doctor, catalog, gaps) {
  const mark = markOfAll(doctor.data, catalog.data);
  const counts = countsOf(doctor.data, catalog.data);
  if (mark)
    return [mark.status, mark.status === "critical" ? `${dc} needs attention now` : `${dc} needs attention`, counts];
  if (isOld(doctor) || isOld(catalog))
    return ["unknown", `The state of ${dc} is not known now`, "What follows may be outdated"];
  if (isLoading(doctor) || isLoading(catalog)) return ["unknown", `Checking ${dc}…`];
  if (isDenied(doctor) && !storedToken()) return ["unknown", `Log in to see the state of ${dc}`];
  if (gaps.length)
    return ["unknown", `The state of ${dc} is ${doctor.data || catalog.data ? "only partly" : "not"} known`];
  if (unwellJobs(doctor.data))
    return [
      "warning",
      `${dc} works, but not all its jobs`,
      `${plural(unwellJobs(doctor.data), "job")} to be tried again`,
    ];
  if (doctor.data.Verdict === "incomplete")
    return ["unknown", `The state of ${dc} is only partly known`, "Some things could not be tried or seen"];
  if (doctor.data.Verdict !== "healthy" || doctor.data.NotChecked?.length)
    return ["passing", `Nothing wrong was found in ${dc}`, "Some things could not be checked"];
  return ["passing", `${dc} is healthy`, "Everything that was tried works"];
}

const Verdict = ({ verdict: [status, headline, note] }) => html`<div class=${`verdict ${status}`} role="status">
  <${Sign} status=${status} /><h2>${headline}</h2><span class="soft">${note}</span></div>`;

const Words = ({ title, status, words }) =>
  words?.length > 0 &&
  html`<section><h2>${title}</h2><ul class="card words">${words.map(
    (text) => html`<li><${Sign} status=${status} /><span>${text}</span></li>`,
  )}</ul></section>`;

// The list has no signs: some of these checks may have failed.
function Checked({ diagnosis, catalog }) {
  const words = [...(diagnosis?.Checked || [])];
  if (catalog && readsAll(catalog)) {
    words.push(
      `the health checks of ${plural(catalog.TotalServices, "service")} and ${plural(catalog.TotalNodes, "node")}`,
    );
  }
  return (
    words.length > 0 &&
    html`<section><details><summary>What was checked</summary><p class="soft">${words.join("; ")}.</p></details></section>`
  );
}

const FindingsSection = ({ label, dc, findings }) =>
  findings.length > 0 && html`<section aria-label=${label}><${Findings} dc=${dc} findings=${findings} /></section>`;

// The doctor's warnings come after critical services and nodes.
function Problems({ dc, diagnosis, failing }) {
  const findings = findingsOf(diagnosis);
  const isCatalogCritical = markOfAll(null, failing)?.status === "critical";
  const canWait = (finding) => isCatalogCritical && finding.Severity !== "critical";
  return html`<${FindingsSection} label="Findings" dc=${dc} findings=${findings.filter((one) => !canWait(one))} />
    ${failing && html`<${FailingCatalog} dc=${dc} failing=${failing} />`}
    <${FindingsSection} label="Warnings" dc=${dc} findings=${findings.filter(canWait)} />`;
}

export function Overview({ dc }) {
  const doctor = useDiagnosis(dc);
  const worst = useWorstOfCatalog(dc);
  const ofConsul = useConsulCatalog(worst.data === null && dc);
  const stored = worst.data === null ? ofConsul : worst;
  const diagnosis = doctor.data;
  const summary = diagnosis?.Limited ? null : diagnosis?.Summary;
  const isCatalogOld = isOld(stored) || summary?.Leader === ""; // only a leader updates the catalog
  const catalog = useWithGoneAgents(dc, stored, isCatalogOld);
  const failing = catalog.data;
  const gaps = gapsOf(doctor, catalog);
  const unchecked = [...gaps, ...(diagnosis?.NotChecked || [])];
  const note = diagnosis?.Agent && html`checked by ${diagnosis.Agent}, <${Ago} time=${diagnosis.Time} />`;
  const removed = summary?.Servers?.filter((server) => server.Role === "removed").length;
  const catalogTile = (kind) => html`<${CatalogTile} dc=${dc} kind=${kind} catalog=${failing} old=${isCatalogOld}
    unknown=${whyUnknown(catalog)} removed=${kind === "Nodes" ? removed : 0} />`;
  return html`<${Heading} title="Overview" note=${note}>
      ${isDenied(doctor) && html`<button class="main" onClick=${openLogin}>${storedToken() ? "Use another token" : "Log in"}</button>`}<//>
    <${Current} of=${doctor}><div class="overview">
      <div class="summary list"><${Verdict} verdict=${verdictOf(dc, doctor, catalog, gaps)} />
        <${Tiles}><${ServersTile} diagnosis=${diagnosis} to=${serversAddress(dc)} unknown=${whyUnknown(doctor)} />
          ${["Services", "Nodes", "Checks"].map(catalogTile)}
          <${BackupTile} summary=${summary} withLeader=${doctor.withLeader} unknown=${whyUnknown(doctor)} /><//></div>
      <div class="details">
        <div class="problems"><${Problems} dc=${dc} diagnosis=${diagnosis} failing=${failing} />
          <${Words} title="Settings that may be in a rolling change" status="warning" words=${diagnosis?.Notes} />
          <${Words} title="Being retried" status="warning" words=${diagnosis?.Retrying} /></div>
        <${Probes} probes=${diagnosis?.Summary?.Probes} />
        <${Words} title="Not checked" status="unknown" words=${unchecked} />
        ${!isLoading(doctor) && !isDenied(doctor) && html`<${Timeline} key=${dc} dc=${dc} />`}
        <${Checked} diagnosis=${diagnosis} catalog=${failing} /></div>
      ${summary && html`<${Cluster} dc=${dc} summary=${summary} withLeader=${doctor.withLeader} />`}</div><//>`;
}
