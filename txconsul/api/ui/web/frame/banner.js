// What is wrong with the connection, since when, and how old the data on the page are.
import { html } from "../vendor/preact-htm.js";
import { atAgent, now } from "../data/clock.js";
import { isOutdated, useOutage } from "../data/connection.js";
import { staleResults, tryNow, useLive } from "../data/live.js";
import { openLogin, storedToken, tokenIsGone } from "../data/token.js";
import { homeDatacenter } from "../options.js";
import { useRoute } from "../router.js";
import { followsChanges } from "../settings.js";
import { useSignal } from "../signal.js";
import { Ago, Elapsed, dateAndTime, timeOfDay } from "../time.js";
import { SELF, SELF_POLLING } from "./login.js";

const sentence = (text) => text && `${text.replace(/\.$/, "")}.`;

function Since({ outage: { since, sinceIsKnown } }) {
  const date = new Date(atAgent(since));
  const isToday = date.toDateString() === new Date(now()).toDateString();
  return html`${sinceIsKnown ? "since" : "at least since"} ${isToday ? timeOfDay(date) : dateAndTime(date)}
    ${" "}(<${Elapsed} time=${date.getTime()} />)`;
}

function Age({ stale }) {
  if (!stale.length) return null;
  if (stale.some(({ time }) => !time)) return "The age of the data on this page is not known.";
  const oldest = Math.min(...stale.map(({ time }) => time));
  return html`The data on this page are from <${Ago} time=${atAgent(oldest)} />.`;
}

// Only the title is an alert: the times change each second, and would be read aloud again and again.
function Note({ cause, kind = "lost", title, since, action = "Try now", onClick = tryNow, children }) {
  return html`<div class=${`note banner ${kind}`} data-cause=${cause}>
    <div><p><strong role="alert">${title}</strong> ${since}</p><p class="more">${children}</p></div>
    <button onClick=${onClick}>${action}</button></div>`;
}

export function Banner() {
  const outage = useOutage();
  const stale = useSignal(staleResults);
  const outdated = useSignal(isOutdated);
  const isGone = useSignal(tokenIsGone);
  const { dc } = useRoute();
  const token = useLive(dc !== homeDatacenter && storedToken() && SELF, SELF_POLLING).data;
  if (outage) {
    return html`<${Note} cause=${outage.cause} title=${outage.title} since=${html`<${Since} outage=${outage} />`}>
      ${sentence(outage.detail)} No change can take effect now. <${Age} stale=${stale} /><//>`;
  }
  if (isGone) {
    return html`<${Note} cause="token" title="Your token is no longer valid" action="Log in" onClick=${openLogin}>
      It was deleted or has expired. Log in again to go on; what you have typed stays. <${Age} stale=${stale} /><//>`;
  }
  const failed = stale.filter(({ error }) => error);
  if (failed.length) {
    return html`<${Note} cause="request" title="A part of this page cannot be updated">
      ${sentence(failed[0].error.message)} What you see may be old. <${Age} stale=${failed} /><//>`;
  }
  if (token?.Local) {
    return html`<${Note} cause="local" kind="hint warning" title=${`Your token is local to ${homeDatacenter}`} action="Log in"
      onClick=${openLogin}>In ${dc} you see only what needs no token. Other datacenters need a global token.<//>`;
  }
  if (stale.length && !followsChanges()) {
    return html`<${Note} cause="settings" kind="hint warning" title="Updates are turned off in the settings" action="Update">
      <${Age} stale=${stale} /><//>`;
  }
  if (!outdated) return null;
  return html`<${Note} cause="version" kind="hint warning" title="The agent runs another version now" action="Reload"
    onClick=${() => location.reload()}>Parts of this page may not work until it is reloaded.<//>`;
}
