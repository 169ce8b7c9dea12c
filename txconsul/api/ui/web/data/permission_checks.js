// What the user's token may do.
import { html, useEffect, useRef, useState } from "../vendor/preact-htm.js";
import { url, write } from "./api.js";
import { OUT_OF_REACH, useOutage } from "./connection.js";
import { options } from "../options.js";

const WAIT_MS = 150; // while a name is typed
const QUESTIONS_MAX = 64; // in one request to the API
const ALL = { all: true, missing: "" };

const AUTHORIZE = "/v1/internal/acl/authorize";
const AUTHORIZE_ANY = "/v1/txconsul/acl/authorize-any";

const batches = new Map(); // by path: the questions that have not been sent yet

// The sentence that names a missing permission, for a place beside the actions that need it.
export const Missing = ({ permission }) =>
  permission.missing ? html`<p class="problem">${permission.missing}</p>` : null;

function startBatch(path) {
  const questions = [];
  const decisions = new Promise((done) => setTimeout(done)).then(() => {
    if (batches.get(path)?.questions === questions) batches.delete(path);
    return write("POST", path, questions, { changes: false });
  });
  batches.set(path, { questions, decisions });
}

// The decision on one permission. The buttons of a list ask at the same time, and share their requests.
async function decide(path, [Resource, Access, Segment]) {
  if (!batches.has(path) || batches.get(path).questions.length === QUESTIONS_MAX) startBatch(path);
  const { questions, decisions } = batches.get(path);
  const position = questions.push({ Resource, Access, Segment }) - 1;
  return (await decisions)[position];
}

function firstMissing(decisions) {
  const { Resource, Access, Segment } = decisions.find((decision) => !decision.Allow) || {};
  return Resource && `Your token lacks the permission ${Resource}:${Access}${Segment ? ` for "${Segment}"` : ""}.`;
}

function allMissing(decisions) {
  if (!decisions.length || decisions.some((decision) => decision.Allow)) return "";
  const names = decisions.map(({ Resource }) => `${Resource}:write`).join(" or ");
  const prefix = decisions[0].Segment;
  return `Your token lacks the permission ${names}${prefix ? ` for any name in "${prefix}"` : ""}.`;
}

// permissions: [[resource, access, segment], ...]. missing: a sentence that names the missing permission, or "".
export const usePermissions = (dc, permissions) => useDecisions(AUTHORIZE + url`?dc=${dc}`, permissions, firstMissing);

// Like usePermissions, while no name is typed yet: the token must be able to write any one name with the prefix, of any
// one of the resources.
export const useAnyWrite = (dc, resources, prefix = "") =>
  useDecisions(
    AUTHORIZE_ANY + url`?dc=${dc}`,
    resources.map((resource) => [resource, "write", prefix]),
    allMissing,
  );

function useDecisions(path, permissions, describe) {
  const requestKey = JSON.stringify([path, permissions]);
  const [result, setResult] = useState(ALL);
  const decidedFor = useRef(null);
  const cause = useOutage()?.cause;
  useEffect(() => {
    if (!options.accessControl || OUT_OF_REACH.includes(cause)) return undefined;
    let current = true;
    const timer = setTimeout(async () => {
      try {
        const decisions = await Promise.all(permissions.map((permission) => decide(path, permission)));
        const missing = describe(decisions);
        if (!current) return;
        decidedFor.current = requestKey;
        setResult(missing ? { all: false, missing } : ALL);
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
