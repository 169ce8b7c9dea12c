// The sessions of a node. Each may hold locks of keys.
import { html } from "../vendor/preact-htm.js";
import { url, write } from "../api.js";
import { attempt, confirmed, notify } from "../dialog.js";
import { useLive } from "../live.js";
import { Loaded, Nothing } from "../parts.js";
import { Missing, useRights } from "../rights.js";

export async function endSession(dc, session) {
  const text = "The locks that it holds are released, or their keys are deleted if the session says so.";
  if (!(await confirmed(`End the session ${session.Name || session.ID}?`, text, "End the session"))) return;
  await attempt(async () => {
    await write("PUT", url`/v1/session/destroy/${session.ID}?dc=${dc}`);
    notify("The session has ended.");
  });
}

export function Sessions({ dc, node }) {
  const sessions = useLive(url`/v1/session/node/${node}?dc=${dc}`);
  const may = useRights(dc, [["session", "write", node]]);
  return html`<${Loaded} of=${sessions} what="Sessions">${(all) =>
    all?.length
      ? html`<${Missing} right=${may} /><ul class="list">${all.map(
          (one) => html`<li class="row entry" key=${one.ID}>
        <div><strong>${one.Name || "Session without a name"}</strong><div class="soft"><code>${one.ID}</code></div>
          <div class="soft">${
            one.TTL ? `ends ${one.TTL} after its last renewal` : "no time limit"
          } · at its end, its keys are ${one.Behavior === "delete" ? "deleted" : "unlocked"}</div></div>
        <button disabled=${!may.all} onClick=${() => endSession(dc, one)}>End</button></li>`,
        )}</ul>`
      : html`<${Nothing} answer=${sessions} title="No sessions">No program on this node holds a lock.<//>`}<//>`;
}
