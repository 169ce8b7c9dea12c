// What the user's token may do.
import { html, useEffect, useState } from "./vendor/preact-htm.js";
import { url, write } from "./api.js";
import { options } from "./options.js";

const WAIT_MS = 150; // while a name is typed
const ALL = { all: true, missing: "" };

// The sentence that names a missing permission, for a place beside the actions that need it.
export const Missing = ({ permission }) =>
  permission.missing ? html`<p class="problem">${permission.missing}</p>` : null;

// permissions: [[resource, access, segment], ...]. missing: a sentence that names the missing permission, or "".
export function usePermissions(dc, permissions) {
  const requestKey = JSON.stringify(permissions);
  const [result, setResult] = useState(ALL);
  useEffect(() => {
    if (!options.accessControl) return undefined;
    let current = true;
    const timer = setTimeout(async () => {
      const questions = permissions.map(([Resource, Access, Segment]) => ({ Resource, Access, Segment }));
      try {
        const decisions = await write("POST", url`/v1/internal/acl/authorize?dc=${dc}`, questions);
        const denial = decisions.find((decision) => !decision.Allow);
        const missing = denial
          ? `Your token lacks the permission ${denial.Resource}:${denial.Access}${denial.Segment ? ` for "${denial.Segment}"` : ""}.`
          : "";
        if (current) setResult({ all: !denial, missing });
      } catch {
        if (current) setResult(ALL); // a write that is not allowed will say so
      }
    }, WAIT_MS);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [dc, requestKey]);
  return result;
}
