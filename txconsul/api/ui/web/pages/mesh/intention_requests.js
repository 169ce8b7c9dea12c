// Changes one intention. It is a source in the service-intentions entry of its destination, whose other parts stay.
import { url, write } from "../../data/api.js";
import { askToConfirm } from "../../dialog.js";
import { Conflict, changeEntry, readEntry, textOf, validateDeletion } from "./entry_requests.js";

const KIND = "service-intentions";

// What the form edits of an intention or of a source; null for none.
export const ruleOf = (source) =>
  source
    ? { Action: source.Action || "", Permissions: source.Permissions || [], Description: source.Description || "" }
    : null;

// What else an intention has, and loses when it is deleted. Only one of the legacy API has an ID.
export const extrasOf = ({ ID, JWT, Meta }) => ({ isLegacy: Boolean(ID), JWT, Meta });

export const sameRule = (a, b) => JSON.stringify(a) === JSON.stringify(b);

// The source for these ends, if the entry has one. It must still be what the user has seen.
function unchangedSource(entry, ends, seen) {
  const source = entry?.Sources?.find((one) => one.Name === ends.source && (one.Peer || "") === ends.peer);
  if (!sameRule(ruleOf(source), seen)) throw new Conflict(ruleOf(source));
  return source;
}

const withoutLegacy = (source) =>
  Object.fromEntries(Object.entries(source).filter(([name]) => !name.startsWith("Legacy")));

export const hasLegacy = (entry) => entry?.Kind === KIND && Boolean(entry.Sources?.some((source) => source.LegacyID));

// An entry of the legacy API as it can be written as a whole. It then has one Meta for all its intentions.
export function converted(entry) {
  const [first, ...others] = entry.Sources.map((source) => source.LegacyMeta);
  const isShared = first && others.every((other) => JSON.stringify(other) === JSON.stringify(first));
  return { ...entry, Sources: entry.Sources.map(withoutLegacy), ...(isShared && { Meta: first }) };
}

// The text of the entry after the change; null if it has no source left.
function changedEntry(entry, ends, seen, rule, former) {
  const old = unchangedSource(entry, ends, seen);
  const changed = rule && { Name: ends.source, Peer: ends.peer, ...old, ...rule };
  const sources = old
    ? entry.Sources.map((one) => (one === old ? changed : one))
    : [...(entry?.Sources || []), changed];
  const Sources = sources.filter(Boolean).map(withoutLegacy);
  const rest = entry || { JWT: former?.JWT, Meta: former?.Meta };
  return Sources.length ? textOf({ Kind: KIND, Name: ends.destination, ...rest, Sources }) : null;
}

// Intentions of the legacy API have IDs and metadata, which tools rely on. Only that API keeps them, and it has no
// check-and-set.
function changeById(dc, old, ends, rule, former) {
  const path = old ? url`/v1/connect/intentions/${old.LegacyID}?dc=${dc}` : url`/v1/connect/intentions?dc=${dc}`;
  if (!rule) return write("DELETE", path);
  const names = { SourceName: ends.source, DestinationName: ends.destination, SourceType: "consul" };
  return write(old ? "PUT" : "POST", path, {
    ...names,
    ...rule,
    Permissions: undefined,
    Meta: old?.LegacyMeta ?? former?.Meta,
  });
}

const askToConvert = (destination) =>
  askToConfirm(
    "Convert the legacy intentions?",
    `The intentions for ${destination} were made with the legacy API, which has no permissions and no peers. They all` +
      " lose their IDs and their metadata, and tools can no longer change them by ID.",
    "Convert and save",
  );

// An entry cannot exist without a source, so its JWT requirement is deleted with the last one.
const askToDeleteJWT = (destination) =>
  askToConfirm(
    "Also delete the JWT requirement?",
    `This is the last intention for ${destination}, so its JWT requirement is deleted too, and later intentions do not` +
      " get it back. To keep it, create the next intention first, or change this one to Deny.",
    "Delete",
  );

// All intentions of a destination share these parts, so one cannot bring its own back. Resolves to true if nothing is
// lost, or the user agrees.
async function mayLose(former, entry) {
  const lost = [
    former?.JWT && !sameRule(former.JWT, entry.JWT) && "JWT requirement",
    Object.entries(former?.Meta || {}).some(([name, value]) => entry.Meta?.[name] !== value) && "metadata",
  ].filter(Boolean);
  if (!lost.length) return true;
  const text = `The other intentions for ${entry.Name} no longer have the same, and this one can only share theirs.`;
  return askToConfirm(`Save it without its former ${lost.join(" and ")}?`, text, "Save");
}

// Resolves to {primary, entry, old}: the primary datacenter, its entry for these ends, and their source in it.
// Throws a Conflict with the stored rule, unless that is the one that the user has seen.
export async function readUnchanged(dc, ends, seen) {
  const { primary } = await validateDeletion(dc, KIND, ends.destination); // any entry of this kind may be deleted
  const entry = await readEntry(primary, KIND, ends.destination);
  return { primary, entry, old: unchangedSource(entry, ends, seen) };
}

// ends: {peer, source, destination}. seen: the rule that the user has seen, or null. rule: the new one, or null to
// delete it. former: the extras of an intention that was deleted and is created again.
// Resolves to false if the user cancels; throws a Conflict with the stored rule.
export async function changeIntention(dc, ends, seen, rule, former) {
  const { primary, entry, old } = await readUnchanged(dc, ends, seen);
  const fitsLegacy = !rule?.Permissions.length && !ends.peer && !former?.JWT;
  if (fitsLegacy && (entry ? hasLegacy(entry) : former?.isLegacy)) {
    await changeById(primary, old, { ...ends, destination: entry?.Name ?? ends.destination }, rule, former);
    return true;
  }
  if (hasLegacy(entry) && !(await askToConvert(entry.Name))) return false;
  return changeEntry(primary, KIND, ends.destination, async (stored) => {
    const text = changedEntry(stored, ends, seen, rule, former);
    if (stored && !(await mayLose(former, stored))) return false;
    const losesJWT = text === null && stored.JWT?.Providers?.length > 0;
    return losesJWT && !(await askToDeleteJWT(stored.Name)) ? false : text;
  });
}
