// The checks of an instance or a node, with their output.
import { html } from "../../vendor/preact-htm.js";
import { Since, Status, rank, statusOfCheck } from "../../health.js";
import { agentState, isGossipCheck, keyOf } from "../../instances.js";
import { byText } from "../../list.js";
import { Empty } from "../../parts.js";
import { useRoute } from "../../router.js";
import { exactDuration } from "../../time.js";
import { FilteredList, sortChoice, statusChoice, valueChoices } from "./catalog_rows.js";
import { NotRun, useNotRun } from "./checks_not_run.js";
import { Changes, ChangesNote, Flapping, useChanges } from "./check_changes.js";

const nameOf = (check) => check.Name || check.CheckID;
const kindOf = (check) => (check.ServiceID ? "service" : "node");
const typeOf = (check) => (isGossipCheck(check) ? "serf" : check.Type);

const status = statusChoice((check, value) => statusOfCheck(check) === value);
const STATUS = { ...status, options: status.options.filter(([value]) => value !== "empty") };
const SEARCH = {
  Name: nameOf,
  CheckID: (check) => check.CheckID,
  Node: (check) => check.Node,
  Service: (check) => check.ServiceName,
  Notes: (check) => check.Notes,
  Output: (check) => check.Output,
  ServiceTags: (check) => check.ServiceTags,
};
const ORDERS = {
  Status: (a, b) => rank(statusOfCheck(a)) - rank(statusOfCheck(b)),
  Name: byText(nameOf),
  Kind: (a, b) => kindOf(b).localeCompare(kindOf(a)), // as in Consul, services are first
};

function ownerOf(check) {
  if (check.ofSidecar) return `of the sidecar ${check.ServiceID}`;
  return check.ServiceID ? `of ${check.ServiceID}` : "of the node";
}

function Check({ check, since, changed, notRun }) {
  const status = statusOfCheck(check);
  const facts = [ownerOf(check), typeOf(check), check.Interval && `every ${exactDuration(check.Interval)}`].filter(
    Boolean,
  );
  return html`<li class="row check"><div><${Status} status=${status} />${changed?.Flapping && html`<${Flapping} />`}
    ${notRun && html`<${NotRun} />`}</div>
    <div><strong>${nameOf(check)}</strong> <span class="soft about">${facts.join(" · ")}</span>
      ${notRun && html`<div class="soft">Nothing runs this check: ${notRun.Reason}. Only a write to the catalog changes its status.</div>`}
      ${check.Notes && html`<div class="soft">${check.Notes}</div>`}
      ${check.Output && html`<pre class=${`output ${status}`} tabindex="0">${check.Output.trim()}</pre>`}
      <${Changes} row=${changed} /></div>
    <div class="when"><${Since} of=${since} /></div></li>`;
}

// The checks are of one node. timeOf: see useCheckTimes.
export function Checks({ dc, peer, checks, timeOf }) {
  const changes = useChanges(!peer && checks.length > 0 && dc, checks[0]?.Node);
  const changed = new Map((changes.data?.Checks || []).map((row) => [keyOf(row.CheckID), row]));
  const notRun = useNotRun(!peer && checks.length > 0 && !checks.some(isGossipCheck) && dc, { node: checks[0]?.Node });
  const { query } = useRoute();
  if (!checks.length) return html`<${Empty} title="No checks">Without a check, the status is passing.<//>`;
  const choices = [
    STATUS,
    ...valueChoices("kind", "Kind", checks, (check) => [kindOf(check)], query),
    ...valueChoices("check", "Type", checks, (check) => (typeOf(check) ? [typeOf(check)] : []), query),
    sortChoice("Name", ["Kind:asc", "Services first"], ["Kind:desc", "Node first"]),
  ];
  return html`<${FilteredList} items=${checks} list=${{ choices, search: SEARCH, orders: ORDERS }} what="check"
    placeholder="Name, notes or output" few=${5}
    row=${(check) => html`<${Check} key=${check.CheckID} check=${check} since=${timeOf(check)}
      changed=${changed.get(keyOf(check.CheckID))} notRun=${notRun(check)} />`} />
    <${ChangesNote} result=${changes} />`;
}

// What explains everything else on the page of an instance or a node: maintenance, and an agent that has failed.
export function Notices({ node, checks }) {
  const paused = checks.filter((check) => statusOfCheck(check) === "maintenance");
  const effect = checks.some((check) => check.awaitsLeader)
    ? "Discovery does not know that until there is a leader."
    : "Its instances get no requests.";
  return html`${paused.map(
    (check) => html`<div class="note maintenance"><span>
      <strong>${check.ServiceID || `Node ${node}`} is in maintenance</strong><br />${check.Notes}</span></div>`,
  )}${
    agentState(checks) === "failed" &&
    html`<div class="note critical"><span><strong>The agent on ${node} does not respond</strong><br />
      ${effect} Its other checks show what it reported last.</span></div>`
  }`;
}
