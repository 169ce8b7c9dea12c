// The sessions of a node. Each may hold locks of keys.
import { html } from "../vendor/preact-htm.js";
import { url, write } from "../api.js";
import { attempt, askToConfirm, notify } from "../dialog.js";
import { useLive } from "../live.js";
import { Loaded, Nothing } from "../parts.js";
import { Missing, usePermissions } from "../permission_checks.js";

export async function endSession(dc, session) {
  const text = "The locks that it holds are released, or their keys are deleted if the session says so.";
  if (!(await askToConfirm(`End the session ${session.Name || session.ID}?`, text, "End the session"))) return;
  await attempt(async () => {
    await write("PUT", url`/v1/session/destroy/${session.ID}?dc=${dc}`);
    notify("The session has ended.");
  });
}

export function Sessions({ dc, node }) {
  const sessions = useLive(url`/v1/session/node/${node}?dc=${dc}`);
  const may = usePermissions(dc, [["session", "write", node]]);
  return html`<${Loaded} of=${sessions} what="Sessions">${(all) =>
    all?.length
      ? html`<${Missing} permission=${may} /><ul class="list">${all.map(
          (session) => html`<li class="row entry" key=${session.ID}>
        <div><strong>${session.Name || "Session without a name"}</strong><div class="soft"><code>${session.ID}</code></div>
          <div class="soft">${
            session.TTL ? `ends ${session.TTL} after its last renewal` : "no time limit"
          } · at its end, its keys are ${session.Behavior === "delete" ? "deleted" : "unlocked"}</div></div>
        <button disabled=${!may.all} onClick=${() => endSession(dc, session)}>End</button></li>`,
        )}</ul>`
      : html`<${Nothing} result=${sessions} title="No sessions">No program on this node holds a lock.<//>`}<//>`;
}
