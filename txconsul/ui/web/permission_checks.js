// What the user's token may do.
import { html, useEffect, useRef, useState } from "./vendor/preact-htm.js";
import { url, write } from "./api.js";
import { OUT_OF_REACH, useOutage } from "./connection.js";
import { options } from "./options.js";

const WAIT_MS = 150; // while a name is typed
const QUESTIONS_MAX = 64; // in one request to the API
const ALL = { all: true, missing: "" };

const batches = new Map(); // by datacenter: the questions that have not been sent yet

// The sentence that names a missing permission, for a place beside the actions that need it.
export const Missing = ({ permission }) =>
  permission.missing ? html`<p class="problem">${permission.missing}</p>` : null;

function startBatch(dc) {
  const questions = [];
  const decisions = new Promise((done) => setTimeout(done)).then(() => {
    if (batches.get(dc)?.questions === questions) batches.delete(dc);
    return write("POST", url`/v1/internal/acl/authorize?dc=${dc}`, questions, { changes: false });
  });
  batches.set(dc, { questions, decisions });
}

// The decision on one permission. The buttons of a list ask at the same time, and share their requests.
async function decide(dc, [Resource, Access, Segment]) {
  if (!batches.has(dc) || batches.get(dc).questions.length === QUESTIONS_MAX) startBatch(dc);
  const { questions, decisions } = batches.get(dc);
  const position = questions.push({ Resource, Access, Segment }) - 1;
  return (await decisions)[position];
}

const describe = ({ Resource, Access, Segment }) =>
  `Your token lacks the permission ${Resource}:${Access}${Segment ? ` for "${Segment}"` : ""}.`;

// permissions: [[resource, access, segment], ...]. missing: a sentence that names the missing permission, or "".
export function usePermissions(dc, permissions) {
  const requestKey = JSON.stringify([dc, permissions]);
  const [result, setResult] = useState(ALL);
  const decidedFor = useRef(null);
  const cause = useOutage()?.cause;
  useEffect(() => {
    if (!options.accessControl || OUT_OF_REACH.includes(cause)) return undefined;
    let current = true;
    const timer = setTimeout(async () => {
      try {
        const decisions = await Promise.all(permissions.map((permission) => decide(dc, permission)));
        const denial = decisions.find((decision) => !decision.Allow);
        if (!current) return;
        decidedFor.current = requestKey;
        setResult(denial ? { all: false, missing: describe(denial) } : ALL);
      } catch {
        // An earlier decision stays. Without one, a write that is not allowed, or not possible, will say so.
        if (current && decidedFor.current !== requestKey) setResult(ALL);
      }
    }, WAIT_MS);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [requestKey, cause]);
  return result;
}
