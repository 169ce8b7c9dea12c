// The sessions of a node. Each may hold locks of keys.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url, write } from "../../data/api.js";
import { attempt, askToConfirm, notify } from "../../dialog.js";
import { List } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Loaded, Nothing } from "../../parts.js";
import { doubled, exactDuration } from "../../time.js";

export async function endSession(dc, session) {
  const text = "The locks that it holds are released, or their keys are deleted if the session says so.";
  if (!(await askToConfirm(`End the session ${session.Name || session.ID}?`, text, "End the session"))) return;
  await attempt(async () => {
    await write("PUT", url`/v1/session/destroy/${session.ID}?dc=${dc}`);
    notify("The session has ended.");
  });
}

function Session({ dc, session }) {
  const checks = [...(session.NodeChecks || []), ...(session.ServiceChecks || []).map((check) => check.ID)];
  const facts = [
    /[1-9]/.test(session.TTL)
      ? `ends ${exactDuration(doubled(session.TTL))} after its last renewal (twice its TTL of ${exactDuration(session.TTL)})`
      : "no time limit",
    checks.length > 0 && `ends if ${checks.join(" or ")} fails`,
    `at its end, its keys are ${session.Behavior === "delete" ? "deleted" : "unlocked"}`,
  ];
  return html`<li class="row entry">
    <div><strong>${session.Name || "Session without a name"}</strong><div class="soft"><code>${session.ID}</code></div>
      <div class="soft">${facts.filter(Boolean).join(" · ")}</div></div>
    <${Action} dc=${dc} needs=${[["session", "write", session.Node]]} run=${() => endSession(dc, session)}>End<//></li>`;
}

export function Sessions({ dc, node }) {
  const sessions = useLive(url`/v1/session/node/${node}?dc=${dc}`);
  const row = (session) => html`<${Session} key=${session.ID} dc=${dc} session=${session} />`;
  return html`<${Loaded} of=${sessions} what="Sessions">${(all) =>
    all?.length
      ? html`<${List} items=${all} row=${row} />`
      : html`<${Nothing} result=${sessions} title="No sessions">No program on this node holds a lock.<//>`}<//>`;
}
