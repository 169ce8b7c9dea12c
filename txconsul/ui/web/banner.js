// What is wrong with the connection, since when, and how old the data on the page are.
import { html } from "./vendor/preact-htm.js";
import { useOutage } from "./connection.js";
import { staleResults, tryNow } from "./live.js";
import { useSignal } from "./signal.js";
import { Ago, Elapsed } from "./time.js";

const sentence = (text) => text && `${text.replace(/\.$/, "")}.`;

function Since({ outage: { since, sinceIsKnown } }) {
  const date = new Date(since);
  const isToday = date.toDateString() === new Date().toDateString();
  return html`${sinceIsKnown ? "since" : "at least since"} ${isToday ? date.toLocaleTimeString() : date.toLocaleString()}
    ${" "}(<${Elapsed} time=${since} />)`;
}

function Age({ stale }) {
  if (!stale.length) return null;
  if (stale.some(({ time }) => !time)) return "The age of the data on this page is not known.";
  return html`The data on this page are from <${Ago} time=${Math.min(...stale.map(({ time }) => time))} />.`;
}

// Only the title is an alert: the times change each second, and would be read aloud again and again.
const Note = ({ cause, title, since, children }) => html`<div class="note lost banner" data-cause=${cause}>
  <div><p><strong role="alert">${title}</strong> ${since}</p><p class="more">${children}</p></div>
  <button onClick=${tryNow}>Try now</button></div>`;

export function Banner() {
  const outage = useOutage();
  const stale = useSignal(staleResults);
  if (outage) {
    return html`<${Note} cause=${outage.cause} title=${outage.title} since=${html`<${Since} outage=${outage} />`}>
      ${sentence(outage.detail)} Changes cannot be saved. <${Age} stale=${stale} /><//>`;
  }
  const failed = stale.filter(({ error }) => error);
  if (!failed.length) return null;
  return html`<${Note} cause="request" title="A part of this page cannot be updated">
    ${sentence(failed[0].error.message)} What you see may be old. <${Age} stale=${failed} /><//>`;
}
