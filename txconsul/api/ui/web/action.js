// A button that changes something: only with the permission, and after a question.
import { html, useState } from "./vendor/preact-htm.js";
import { askToConfirm, attempt, notify } from "./dialog.js";
import { usePermissions } from "./data/permission_checks.js";

// needs: [[resource, access, segment], ...]. unavailable: another reason why it cannot be used.
// question: [title, text, verb]. run: makes the change, and may return false if the user has cancelled it.
// done: the message afterwards. kind: the button's class.
// A disabled button can still be focused and pressed, so that keyboards and touch screens get its reason too.
export function Action({ dc, needs = [], unavailable, question, run, done, kind, children }) {
  const [running, setRunning] = useState(false);
  const { missing } = usePermissions(dc, needs);
  const reason = unavailable || missing;
  const press = async () => {
    if (reason) return notify(reason, "warning");
    if (running || (question && !(await askToConfirm(...question)))) return;
    setRunning(true);
    await attempt(async () => {
      if ((await run()) !== false && done) notify(done);
    });
    setRunning(false);
  };
  return html`<button type="button" class=${kind} title=${reason || null} aria-disabled=${Boolean(reason) || running}
    onClick=${press}>${children}</button>`;
}
