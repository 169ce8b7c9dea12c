// Says which set of txconsul apply manages an object, as far as the token can find that out.
import { html, useEffect, useState } from "../vendor/preact-htm.js";
import { url } from "../data/api.js";
import { readEvenIfStale } from "../data/live.js";
import { askToConfirm } from "../dialog.js";
import { homeDatacenter, options } from "../options.js";
import { setOfMark } from "./marks.js";
import { RECORDS, digestOf, readRecords } from "./records.js";

// The folder of each kind of ACL object, and whether the primary datacenter has its record.
const FOLDERS = { policy: ["policies", true], role: ["roles", true], "auth-method": ["auth-methods"] };

const NONE = { sets: [] };

export async function primaryOf(dc) {
  const source = options.accessControl && (await readEvenIfStale(url`/v1/acl/replication?dc=${dc}`)).SourceDatacenter;
  return source || (options.primaryDatacenter === homeDatacenter ? dc : options.primaryDatacenter);
}

// A set is often named like a folder of its keys.
const readKeyRecords = (dc, path) => readRecords(dc, "keys", path.split("/").slice(0, -1).filter(Boolean));

const hasAnyOf =
  (keys) =>
  ({ keyPrefix, digests }) =>
    keys.some((key) => key.startsWith(keyPrefix) && digests.has(digestOf("key", key)));

const namesOf = (records) => records.map(({ set }) => set);

// These functions resolve to {sets, lacks}: the names, and the access to further records; see readRecords.
async function setsOfKeys(dc, keys) {
  const { records, lacks } = await readKeyRecords(dc, keys[0]);
  return { sets: namesOf(records.filter(hasAnyOf(keys))), lacks };
}

async function setsOfFolder(dc, folder) {
  const { records: all, lacks } = await readKeyRecords(dc, folder);
  const records = all.filter(({ digests }) => digests.size);
  const around = records.filter(({ keyPrefix }) => folder.startsWith(keyPrefix) && folder !== keyPrefix);
  const keys = around.length ? await readEvenIfStale(url`/v1/kv/${folder}?dc=${dc}&keys`) : [];
  const within = records.filter(({ keyPrefix }) => keyPrefix.startsWith(folder));
  return { sets: namesOf([...within, ...around.filter(hasAnyOf(keys))]), lacks };
}

async function setsOf(dc, kind, object) {
  if (kind === "token") return NONE;
  if (kind === "key") return setsOfKeys(dc, [object.Key]);
  if (kind === "folder") return setsOfFolder(dc, object.Key);
  if (kind === "binding-rule")
    return setsOf(dc, "auth-method", await readEvenIfStale(url`/v1/acl/auth-method/${object.AuthMethod}?dc=${dc}`));
  const name = object.Name ?? kind; // the only entry of the kind mesh has no name
  const marked = setOfMark(kind, name, object);
  if (marked) return { sets: [marked] };
  // An object loses its mark when a command overwrites or deletes it.
  const [folder, isShared] = FOLDERS[kind] || ["config", true];
  const { records } = await readRecords(isShared ? await primaryOf(dc) : dc, folder);
  return { sets: namesOf(records.filter(({ digests }) => digests.has(digestOf(kind, name)))) };
}

// kind: that of a config entry, or key, folder, policy, role, token, auth-method or binding-rule.
// object: as the API has it; for a key or folder, {Key}. It never fails, since it must not keep anybody from a change.
const findSets = (dc, kind, object) => setsOf(dc, kind, object).catch(() => NONE);

const inWords = (sets) => `the ${sets.length > 1 ? "sets" : "set"} ${sets.join(", ")}`;

function warningOf(kind, { sets, lacks }) {
  if (!sets.length)
    return lacks ? `Files may manage it. To see that, your token must be able to ${lacks} ${RECORDS}.` : "";
  return kind === "folder"
    ? `Keys in it are managed by ${inWords(sets)}. The next run of txconsul apply will stop until the files agree.`
    : `Managed by ${inWords(sets)}. The next run of txconsul apply will stop until the file agrees.`;
}

// The sentences for a dialog that changes an object; "" if no set has it.
export const warningForSet = async (dc, kind, object) => warningOf(kind, await findSets(dc, kind, object));

// Resolves to true if no set has any of these new keys, or the user agrees. A set keeps a key that was deleted by hand.
export async function mayCreateKeys(dc, keys, name) {
  const found = await setsOfKeys(dc, keys).catch(() => NONE);
  const kind = keys.length > 1 ? "folder" : "key";
  return !found.sets.length || askToConfirm(`Create ${name}?`, warningOf(kind, found), "Create anyway");
}

function useSets(dc, kind, object) {
  const [found, setFound] = useState({});
  const identity = object && JSON.stringify([dc, kind, object.Key, object.Name, object.ID]);
  useEffect(() => {
    let current = true;
    if (object) findSets(dc, kind, object).then((result) => current && setFound({ ...result, identity }));
    return () => {
      current = false;
    };
  }, [identity, String(object?.ModifyIndex)]);
  return identity && found.identity === identity ? found : NONE;
}

// For the page of an object, which may be missing.
export function Managed({ dc, kind, object }) {
  const { sets } = useSets(dc, kind, object);
  return (
    sets.length > 0 &&
    html`<p class="note warning"><span>Managed by ${inWords(sets)}. Change its file, and run <code>txconsul apply</code>.</span></p>`
  );
}

// For a dialog that is shown at once.
export function SetWarning({ dc, kind, object }) {
  const text = warningOf(kind, useSets(dc, kind, object));
  return text && html`<p class="note warning">${text}</p>`;
}
