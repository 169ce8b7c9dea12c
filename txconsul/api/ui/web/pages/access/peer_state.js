// The state of a peering, and why a broken one does not work.
import { html } from "../../vendor/preact-htm.js";
import { useDiagnosis } from "../../data/diagnosis.js";
import { Ago, Elapsed } from "../../time.js";
import { LISTENING } from "./advice.js";

// [the class of its colour, what it means]
export const STATES = {
  ACTIVE: ["passing", ""],
  FAILING: ["critical", "The stream with this peer is broken. Imported services keep their last known state."],
  PENDING: ["warning", "It waits for the other cluster to connect."],
  ESTABLISHING: ["warning", "It is connecting to the other cluster."],
  TERMINATED: ["critical", "The other cluster has ended the peering. End it here too, then make a new one."],
  DELETING: ["warning", "Its imported services are being deleted."],
};

export const State = ({ peering: { State: state } }) =>
  html`<span class=${`state ${STATES[state]?.[0] || "warning"}`}>${state.toLowerCase()}</span>`;

// Whether this cluster calls the other one. The cluster that has made the token waits for the call.
export const dials = (peering) => Boolean(peering.PeerServerAddresses?.length);

// Whether a token was entered, and has never worked.
export const isUnfinished = (peering) => peering.State === "PENDING" && dials(peering);

const meaningOf = (peering) =>
  isUnfinished(peering)
    ? "The other cluster was not reached, or has refused the token. Enter a token again."
    : STATES[peering.State]?.[1];

// To a new leader that runs Consul, a broken peering is pending or establishing again.
const mayBeBroken = (peering) => ["FAILING", "PENDING", "ESTABLISHING"].includes(peering.State);

// A function that gives {job} for a peering whose stream fails, {unknown: why} if that cannot be told, or else {}.
export function useStreamJobs(dc, peerings) {
  const { data, error } = useDiagnosis(peerings.some(mayBeBroken) && dc);
  return (peering) => {
    if (!mayBeBroken(peering)) return {};
    const job = data?.Summary?.Jobs?.find((job) => job.Name === "peering" && job.Subject === peering.Name);
    if (job?.FailingSince) return { job };
    if (peering.State !== "FAILING" || !(data || error)) return {};
    return { unknown: error?.status === 403 ? "your token lacks operator:read" : "the leader does not report them" };
  };
}

const Since = ({ job }) => html`Failing for <${Elapsed} time=${job.FailingSince * 1000} />`;

// For a row of the list.
export function ShortProblem({ peering, job }) {
  if (!job) return html`<div class="soft">${meaningOf(peering)}</div>`;
  return html`<div class="soft"><${Since} job=${job} /></div><pre class="output short critical">${job.LastError}</pre>`;
}

// For the page of a peer.
export function Problem({ peering, job, unknown }) {
  const [tone, meaning] = job ? STATES.FAILING : [STATES[peering.State]?.[0], meaningOf(peering)];
  if (!meaning) return null;
  const details =
    () => html`<p><${Since} job=${job} />. The last error, <${Ago} time=${job.LastErrorTime * 1000} />:</p>
    <pre class="output">${job.LastError}</pre><p>${job.Action}</p>`;
  const waits = !job && peering.State === "PENDING" && !dials(peering);
  return html`<div class=${`note peer-problem ${tone}`}><strong>${meaning}</strong>${job && details()}
    ${waits && html`<p>Enter the token there. ${LISTENING} here.</p>`}
    ${unknown && html`<p>Since when, and the last error, are not known: ${unknown}.</p>`}</div>`;
}
