// Finds out whether txconsul undo can take a change back. The command checks more, and has the last word.
import { url } from "../../data/api.js";
import { now } from "../../data/clock.js";
import { readEvenIfStale } from "../../data/live.js";
import { primaryOf } from "../../sets/managed.js";
import { entryWithMarkOf, withoutMark } from "../../sets/marks.js";
import { INTENTIONS, atIndex, isChange, readChanges } from "./requests.js";

const BUILT_IN = "00000000-0000-0000-0000-";

const count = (pattern, content) => JSON.stringify(content ?? null).split(pattern).length - 1;
const isOfApply = ({ Kind, Name, Action }) =>
  Kind === "key" && Name.startsWith("txconsul/sets/") && Action !== "delete";

// Why no change like this one can be undone, whatever has happened since; false if it may be possible.
function finalReason({ Kind, Action, ID, Before, After, Author }) {
  if (Kind === "token" && Action === "delete") return "the history keeps no token's secret. Create a new token";
  if (Kind === "auth-method" && Action === "delete") return "the history keeps no Config. Create the auth method again";
  if (Kind === "auth-method" && Action === "create") return "that would also delete binding rules and tokens";
  if (["token", "policy"].includes(Kind) && Action === "create") {
    if (ID.startsWith(BUILT_IN) || (Kind === "token" && Author.Type === "leader"))
      return `the cluster has made this ${Kind} for itself`;
  }
  const losesSecret = Kind !== "key" && count(/"<hidden(?:, new)?>"/, Before) > count('"<hidden>"', After);
  return losesSecret && "it has replaced or removed a secret, which the history does not keep";
}

// The states of what an undo compares: of the object, or of each intention of an entry. Both sides have the same names.
function statesOf({ Kind, Before, After }) {
  const ofContent = (content) => {
    if (!content) return [];
    if (Kind === "key") return [["", [content.Value, content.Flags, Boolean(content.ExpiresAt)]]];
    if (Kind === INTENTIONS) return content.Sources.map((source) => [`${source.Peer ?? ""}/${source.Name}`, source]);
    const { Policies, DeletedPolicies, Roles, DeletedRoles, ...rest } = entryWithMarkOf(null, withoutMark(content));
    const links = [Policies, DeletedPolicies, Roles, DeletedRoles].flatMap((some) => some ?? []);
    return [["", [rest, links.map((link) => link.ID ?? link).sort()]]];
  };
  const textOf = ([name, state]) => [name, JSON.stringify(state).replaceAll("<hidden, new>", "<hidden>")];
  const [before, after] = [Before, After].map((content) => new Map(ofContent(content).map(textOf)));
  const names = new Set([...before.keys(), ...after.keys()]);
  const states = [...names].map((name) => [name, { before: before.get(name), after: after.get(name) }]);
  return new Map(states.filter(([, state]) => Kind !== INTENTIONS || state.before !== state.after));
}

// Why the later changes of its object stand in the way; false if they do not. isAlone: the write has no other object.
async function laterReason(dc, change, isAlone, signal) {
  const { Changes } = await readChanges({ dc, after: change.Index, content: "true" }, signal, change);
  const restores = Changes.filter(({ Action }) => Action === "restore");
  const savedAt = restores.reduce((saved, row) => (row.Index <= saved ? row.SnapshotIndex : saved), Infinity);
  if (savedAt < change.Index) return "a restore has already taken it back";
  const hasExpired = (row) => row.Kind === "key" && row.Author.Type === "leader" && change.After?.ExpiresAt;
  if (restores.length || Changes.some((row) => row.Omitted)) return false; // the present state is not known
  const later = Changes.filter((row) => isChange(row) && !hasExpired(row)).map(statesOf);
  const states = [...statesOf(change)].map(([name, state]) => {
    const newest = later.find((others) => others.has(name))?.get(name) ?? state;
    return { ...state, present: newest.after };
  });
  if (states.some(({ before, after, present }) => present !== before && present !== after))
    return "the object has changed since. Undo the later changes first";
  const isAsBefore =
    states.some(({ after, present }) => present !== after) && states.every((s) => s.present === s.before);
  return isAlone && isAsBefore && "the object is already as it was before";
}

// Why the deletion of a new policy or role would be refused; false if it would not.
async function useReason(dc, { Kind, Action, ID }, signal) {
  if (Action !== "create" || !["policy", "role"].includes(Kind)) return false;
  const lists = Kind === "policy" ? ["tokens", "roles"] : ["tokens"];
  const read = (list) => readEvenIfStale(url`/v1/acl/${list}?dc=${dc}&${Kind}=${ID}`, { signal });
  const holders = await Promise.all(lists.map(read));
  return holders.some((some) => some?.length) && `the ${Kind} is in use. Take it from its tokens and roles first`;
}

function keyReason({ Kind, Before, After }) {
  if (Kind !== "key") return false;
  if (Before?.Session || After?.Session) return "the key was locked";
  return Before?.ExpiresAt < now() && "the key's former time of expiry has passed";
}

// change: with its contents. Resolves to {reason}, or to {objects, hasMore}: the rows of its write, or the first ones.
export async function checkUndo(dc, change, signal) {
  const final = finalReason(change);
  if (final) return { reason: final };
  const kind = change.Kind === "key" ? "key" : "";
  const write = await readChanges({ dc, kind, ...atIndex(change.Index), limit: 1000 }, signal);
  const objects = write.Changes.filter((row) => isChange(row) && !isOfApply(row));
  const reason =
    (write.Filtered && "your token may not read all that its write has changed") ||
    (isOfApply(change) && "txconsul apply keeps this key for itself") ||
    (!kind && objects.length > 1 && `its write has changed ${objects.length} objects`) ||
    (objects.length === 1 && keyReason(change)) ||
    (await laterReason(dc, change, objects.length === 1, signal)) ||
    (await useReason(dc, change, signal));
  return reason ? { reason } : { objects, hasMore: write.Next > 0 };
}

// Where a replicated object comes from: {dc, object}. The object has its ID and Name there.
async function sourceOf(dc, change, signal) {
  if (change.Kind !== "key") return { dc: await primaryOf(dc), object: change };
  const copies = await readEvenIfStale(url`/v1/txconsul/kv/replication?dc=${dc}`, { signal });
  const originalOf = ({ Prefix, Destination }) => Prefix + change.Name.slice(Destination.length);
  const isExcluded = (copy) => copy.Exclude?.some((prefix) => originalOf(copy).startsWith(prefix));
  const copy = copies.find((one) => change.Name.startsWith(one.Destination) && !isExcluded(one));
  const Name = copy && originalOf(copy);
  return { dc: copy?.SourceDatacenter, object: { Kind: "key", ID: encodeURIComponent(Name), Name } };
}

// The change that replication has copied: {dc, object, original}. It may have made one change of several, which then
// has no original. There is no dc if the source is not known.
export async function findOriginal(dc, change, signal) {
  const source = await sourceOf(dc, change, signal);
  if (!source.dc || source.dc === dc) return {};
  const { Changes } = await readChanges({ dc: source.dc, content: "true" }, signal, source.object).catch(() => ({}));
  const copied = (content) => content && { ...content, ExpiresAt: 0 }; // no copy expires
  const effectOf = (row) =>
    JSON.stringify([...statesOf({ ...row, Before: copied(row.Before), After: copied(row.After) })].sort());
  const distance = (row) => Math.abs(Date.parse(row.Time) - Date.parse(change.Time));
  const equal = (Changes ?? []).filter((row) => isChange(row) && !row.Omitted && effectOf(row) === effectOf(change));
  return { ...source, original: equal.sort((a, b) => distance(a) - distance(b))[0] };
}
