// Says which set of txconsul apply manages an object, as far as the token can find that out.
import { html, useEffect, useState } from "../vendor/preact-htm.js";
import { url } from "../data/api.js";
import { readEvenIfStale } from "../data/live.js";
import { homeDatacenter, options } from "../options.js";
import { setOfMark } from "./marks.js";
import { digestOf, readRecords } from "./records.js";

// The folder of each kind that is no config entry's, and whether the primary datacenter has its record.
const FOLDERS = { key: ["keys"], policy: ["policies", true], role: ["roles", true], "auth-method": ["auth-methods"] };

export async function primaryOf(dc) {
  const source = options.accessControl && (await readEvenIfStale(url`/v1/acl/replication?dc=${dc}`)).SourceDatacenter;
  return source || (options.primaryDatacenter === homeDatacenter ? dc : options.primaryDatacenter);
}

async function setsOfFolder(dc, folder) {
  const records = (await readRecords(dc, "keys")).filter(({ digests }) => digests.size);
  const around = records.filter(({ keyPrefix }) => folder.startsWith(keyPrefix) && folder !== keyPrefix);
  const keys = around.length ? await readEvenIfStale(url`/v1/kv/${folder}?dc=${dc}&keys`) : [];
  const hasAKey = ({ digests }) => keys.some((key) => digests.has(digestOf("key", key)));
  const within = records.filter(({ keyPrefix }) => keyPrefix.startsWith(folder));
  return [...within, ...around.filter(hasAKey)].map(({ set }) => set);
}

async function setsOf(dc, kind, object) {
  if (kind === "token") return [];
  if (kind === "folder") return setsOfFolder(dc, object.Key);
  if (kind === "binding-rule")
    return setsOf(dc, "auth-method", await readEvenIfStale(url`/v1/acl/auth-method/${object.AuthMethod}?dc=${dc}`));
  const name = kind === "key" ? object.Key : (object.Name ?? kind); // the only entry of the kind mesh has no name
  const marked = setOfMark(kind, name, object);
  if (marked) return [marked];
  // Keys have no mark, and other objects lose theirs when a command overwrites them.
  const [folder, isShared] = FOLDERS[kind] || ["config", true];
  const records = await readRecords(isShared ? await primaryOf(dc) : dc, folder);
  return records.filter(({ digests }) => digests.has(digestOf(kind, name))).map(({ set }) => set);
}

// kind: that of a config entry, or key, folder, policy, role, token, auth-method or binding-rule.
// object: as the API has it; for a key or folder, {Key}. It never fails, since it must not keep anybody from a change.
const findSets = (dc, kind, object) => setsOf(dc, kind, object).catch(() => []);

const inWords = (sets) => `the ${sets.length > 1 ? "sets" : "set"} ${sets.join(", ")}`;

function warningOf(kind, sets) {
  if (!sets.length) return "";
  return kind === "folder"
    ? `Keys in it are managed by ${inWords(sets)}. The next run of txconsul apply will stop until the files agree.`
    : `Managed by ${inWords(sets)}. The next run of txconsul apply will stop until the file agrees.`;
}

// The sentences for a dialog that changes an object; "" if no set has it.
export const warningForSet = async (dc, kind, object) => warningOf(kind, await findSets(dc, kind, object));

function useSets(dc, kind, object) {
  const [found, setFound] = useState({});
  const identity = object && JSON.stringify([dc, kind, object.Key, object.Name, object.ID]);
  useEffect(() => {
    let current = true;
    if (object) findSets(dc, kind, object).then((sets) => current && setFound({ identity, sets }));
    return () => {
      current = false;
    };
  }, [identity, String(object?.ModifyIndex)]);
  return identity && found.identity === identity ? found.sets : [];
}

// For the page of an object, which may be missing.
export function Managed({ dc, kind, object }) {
  const sets = useSets(dc, kind, object);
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
