// What the user's token may do.
import { html, useEffect, useState } from "./vendor/preact-htm.js";
import { url, write } from "./api.js";
import { options } from "./options.js";

const WAIT_MS = 150; // while a name is typed
const ALL = { all: true, missing: "" };

// The sentence that names a missing right, for a place beside the actions that need it.
export const Missing = ({ right }) => (right.missing ? html`<p class="problem">${right.missing}</p>` : null);

// rights: [[resource, access, segment], ...]. missing: a sentence that names the missing right, or "".
export function useRights(dc, rights) {
  const asked = JSON.stringify(rights);
  const [answer, setAnswer] = useState(ALL);
  useEffect(() => {
    if (!options.accessControl) return undefined;
    let wanted = true;
    const timer = setTimeout(async () => {
      const questions = rights.map(([Resource, Access, Segment]) => ({ Resource, Access, Segment }));
      try {
        const found = await write("POST", url`/v1/internal/acl/authorize?dc=${dc}`, questions);
        const no = found.find((one) => !one.Allow);
        const missing = no
          ? `Your token lacks the right ${no.Resource}:${no.Access}${no.Segment ? ` for "${no.Segment}"` : ""}.`
          : "";
        if (wanted) setAnswer({ all: !no, missing });
      } catch {
        if (wanted) setAnswer(ALL); // a write that is not allowed will say so
      }
    }, WAIT_MS);
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [dc, asked]);
  return answer;
}
