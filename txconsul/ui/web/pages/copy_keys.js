// Copies or renames a key or a folder. All keys are copied first; a rename then deletes the old ones that have not
// changed. So an interruption leaves keys in both places, never in none, and the same again goes on from there.
import { bytesOf, read, send, url, write } from "../api.js";
import { askForText, attempt, messageOf, notify } from "../dialog.js";
import { plural } from "../parts.js";
import { go, keyAddress } from "../router.js";

const OPERATIONS_MAX = 64; // in one transaction, as in older versions of Consul
const BYTES_MAX = 500000; // of a transaction; an agent takes 512 KiB by default

const groups = (all) =>
  Array.from({ length: Math.ceil(all.length / OPERATIONS_MAX) }, (_, i) =>
    all.slice(i * OPERATIONS_MAX, (i + 1) * OPERATIONS_MAX),
  );

// The entries of those keys that are there.
async function stored(dc, keys) {
  if (!keys.length) return [];
  const operations = keys.map((Key) => ({ KV: { Verb: "get-or-empty", Key } }));
  const response = await write("PUT", url`/v1/txn?dc=${dc}`, operations);
  return (response.Results || []).map(({ KV }) => KV).filter((entry) => entry.ModifyIndex);
}

// Carry out all operations, or none. Returns the errors.
async function transact(dc, operations) {
  // Flags are text here, and a number there.
  const texts = operations.map((operation) =>
    JSON.stringify({ KV: operation }).replace(/"Flags":"(\d+)"/, '"Flags":$1'),
  );
  try {
    await write("PUT", url`/v1/txn?dc=${dc}`, `[${texts}]`);
    return [];
  } catch (error) {
    if (error.status !== 409) throw error;
    return JSON.parse(error.message).Errors;
  }
}

// Write new keys, in as few transactions as they fit into. A key that is there already is an error.
async function create(dc, entries) {
  let waiting = [];
  let bytes = 0;
  const finish = async () => {
    const [error] = waiting.length ? await transact(dc, waiting) : [];
    if (error) throw new Error(error.What);
    [waiting, bytes] = [[], 0];
  };
  for (const { Key, Value, Flags } of entries) {
    const size = (Value || "").length + 6 * Key.length + 100;
    if (size > BYTES_MAX) {
      const path = url`/v1/kv/${Key}?dc=${dc}&cas=0&flags=${Flags}`;
      const response = await send(path, { method: "PUT", body: bytesOf(Value) });
      if (!(await response.json())) throw new Error(`${Key} exists already.`);
      continue;
    }
    if (bytes + size > BYTES_MAX) await finish();
    waiting.push({ Verb: "cas", Key, Value: Value || "", Flags, Index: 0 });
    bytes += size;
  }
  await finish();
}

// The entries that an interrupted copy has copied. Fails if another key has one of the new names.
async function alreadyCopied(dc, keys, newName) {
  const copiedEntries = [];
  const sources = new Set(keys);
  for (const some of groups(keys)) {
    const copies = new Map((await stored(dc, some.map(newName))).map((entry) => [entry.Key, entry]));
    for (const entry of await stored(
      dc,
      some.filter((key) => copies.has(newName(key))),
    )) {
      const { Key, Value, Flags } = copies.get(newName(entry.Key));
      if (sources.has(Key) || Value !== entry.Value || Flags !== entry.Flags) {
        throw new Error(`${Key} exists already. Nothing was changed.`);
      }
      copiedEntries.push({ Key: entry.Key, ModifyIndex: entry.ModifyIndex });
    }
  }
  return copiedEntries;
}

async function copyAll(dc, keys, newName, copied) {
  const known = new Set(copied.map((entry) => entry.Key));
  for (const some of groups(keys.filter((key) => !known.has(key)))) {
    const entries = await stored(dc, some);
    await create(
      dc,
      entries.map((entry) => ({ ...entry, Key: newName(entry.Key) })),
    );
    copied.push(...entries.map(({ Key, ModifyIndex }) => ({ Key, ModifyIndex })));
    if (keys.length > OPERATIONS_MAX) notify(`Copied ${copied.length} of ${plural(keys.length, "key")}…`);
  }
}

// Delete the old keys, but those that were changed since they were copied.
async function deleteCopied(dc, copied) {
  for (const some of groups(copied)) {
    let left = some.map(({ Key, ModifyIndex }) => ({ Verb: "delete-cas", Key, Index: ModifyIndex }));
    while (left.length) {
      const refused = new Set((await transact(dc, left)).map((error) => error.OpIndex));
      if (!refused.size) break;
      left = left.filter((_, i) => !refused.has(i));
    }
  }
}

async function keysOf(dc, name) {
  if (!name.endsWith("/")) return (await stored(dc, [name])).map((entry) => entry.Key);
  return read(url`/v1/kv/${name}?dc=${dc}&keys`).catch((error) => {
    if (error.status === 404) return [];
    throw error;
  });
}

// from: a key, or a folder with a slash at its end. renames: whether the old keys go. Asks for the new name.
export async function copyTo(dc, from, renames) {
  const isFolder = from.endsWith("/");
  const input = await askForText(
    renames ? `New name of the ${isFolder ? "folder" : "key"}` : "Name of the copy",
    from,
    renames ? "Rename" : "Copy",
  );
  const to = input && isFolder ? input.replace(/\/*$/, "/") : input;
  if (!to || to === from) return;
  if (isFolder && to.startsWith(from)) {
    notify("A folder cannot be copied into itself.", "critical");
    return;
  }
  const page = location.pathname;
  const newName = (key) => to + key.slice(from.length);
  await attempt(async () => {
    const keys = await keysOf(dc, from);
    const copied = await alreadyCopied(dc, keys, newName);
    try {
      await copyAll(dc, keys, newName, copied);
      if (renames) await deleteCopied(dc, copied);
    } catch (error) {
      throw new Error(`No key is lost: each is in ${from} or ${to}. Do it again to go on. Cause: ${messageOf(error)}`);
    }
    const left = renames ? (await keysOf(dc, from)).length : 0;
    if (left) {
      notify(`Copied to ${to}. ${plural(left, "key")} of ${from} changed meanwhile and stayed there.`, "warning");
    } else notify(`${renames ? "Renamed" : "Copied"} to ${to}`);
    if (location.pathname === page) go(isFolder ? keyAddress(dc, to) : keyAddress(dc, to, "edit"));
  });
}
