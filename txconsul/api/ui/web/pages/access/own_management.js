// Whether a change of a token, role or policy takes the right to manage access away from the user's own token.
import { url, write } from "../../data/api.js";
import { readEvenIfStale } from "../../data/live.js";
import { storedToken } from "../../data/token.js";
import { GRANT_FIELDS } from "./fields.js";

export const KEEP_ANOTHER = "Make sure that you have another such token.";

// The question for /v1/txconsul/acl/explain about the user's token after the change; null if that does not concern it.
async function afterChange({ dc, id }, next) {
  const self = await readEvenIfStale("/v1/acl/token/self");
  const token = self.AccessorID === id ? next : self;
  const readRole = ({ ID }) => (ID === id ? next : readEvenIfStale(url`/v1/acl/role/${ID}?dc=${dc}`));
  const holders = [token, ...(await Promise.all((token.Roles || []).map(readRole)))];
  const all = Object.fromEntries(GRANT_FIELDS.map((field) => [field, holders.flatMap((one) => one[field] || [])]));
  const isPolicy = all.Policies.some(({ ID }) => ID === id);
  if (!isPolicy && !holders.includes(next)) return null;
  const applies = isPolicy && (!next.Datacenters?.length || next.Datacenters.includes(dc));
  const Policies = all.Policies.filter(({ ID }) => ID !== id);
  return { Token: { ...all, Roles: [], Policies }, Rules: applies ? next.Rules : "" };
}

async function endsManagement(editor, next) {
  const question = storedToken() && (await afterChange(editor, next));
  if (!question) return false;
  const path = url`/v1/txconsul/acl/explain?dc=${editor.dc}&stale`;
  const { Permissions, Problems } = await write("POST", path, question, { changes: false });
  return !Problems.length && !Permissions.some(({ Resource, Access }) => Resource === "acl" && Access === "write");
}

// Sentences for the question before the change, or "". next: the edited object; {} if it is deleted.
// If the servers cannot tell, the change itself says why.
export async function warningForOwnToken(editor, next) {
  if (!(await endsManagement(editor, next).catch(() => false))) return "";
  return `Your own token may manage everything, and loses this right. You cannot undo that with it. ${KEEP_ANOTHER}`;
}
