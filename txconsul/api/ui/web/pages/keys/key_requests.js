// Requests that list and change keys. Each change is a check-and-set.
import { bytesOf, parseBody, read, send, url, write } from "../../data/api.js";
import { plural } from "../../parts.js";

export const OPERATIONS_MAX = 64; // in one transaction, as in older versions of Consul
const PAGE_KEYS = 1000;
const LISTED_MAX = 100000; // keys that are copied, renamed or deleted one by one

export const groups = (all, size = OPERATIONS_MAX) =>
  Array.from({ length: Math.ceil(all.length / size) }, (_, i) => all.slice(i * size, (i + 1) * size));

// The entries of those keys that are there.
export async function stored(dc, keys) {
  if (!keys.length) return [];
  const operations = keys.map((Key) => ({ KV: { Verb: "get-or-empty", Key } }));
  const response = await write("PUT", url`/v1/txn?dc=${dc}`, operations, { changes: false });
  return (response.Results || []).map(({ KV }) => KV).filter((entry) => entry.ModifyIndex);
}

// Carry out all operations, or none. Returns the errors.
export async function transact(dc, operations) {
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

// Delete the keys that still have these indexes. Returns how many of them stay.
export async function deleteUnchanged(dc, entries) {
  let left = entries.map(({ Key, ModifyIndex }) => ({ Verb: "delete-cas", Key, Index: ModifyIndex }));
  while (left.length) {
    const errors = await transact(dc, left);
    if (!errors.length) break;
    const denied = errors.find((error) => /^Permission denied/.test(error.What));
    if (denied) throw new Error(denied.What);
    left = left.filter((_, i) => !errors.some((error) => error.OpIndex === i));
  }
  return entries.length - left.length;
}

// The key in "After" of a page, as text for the user. The agent sends some keys in hex.
export function keyOfCursor(cursor) {
  const hex = /^~hex~((?:[0-9a-f]{2})+)$/.exec(cursor)?.[1];
  return hex ? new TextDecoder().decode(Uint8Array.from(hex.match(/../g), (pair) => parseInt(pair, 16))) : cursor;
}

// A page of keys, with the agent's time as "now". Null at Consul's servers, where no key expires.
async function pageOf(dc, prefix, limit, after = "") {
  try {
    const response = await send(url`/v1/txconsul/kv?dc=${dc}&prefix=${prefix}&limit=${limit}&after=${after}`);
    return { ...parseBody(await response.text()), now: Date.parse(response.headers.get("Date")) || Date.now() };
  } catch (error) {
    if (/servers run Consul/.test(error.message)) return null;
    throw error;
  }
}

export const namesBelow = (dc, folder, options) =>
  read(url`/v1/kv/${folder}?dc=${dc}&keys`, options).catch((error) => {
    if (error.status === 404) return [];
    throw error;
  });

// The keys of a folder cannot be handled one by one. The message says why.
export class NotListed extends Error {}

function checkCount(count) {
  if (count <= LISTED_MAX) return;
  throw new NotListed(
    `The folder has ${plural(count, "key")}. This page handles at most ${LISTED_MAX.toLocaleString("en")} one by one.`,
  );
}

// JSON has a replacement character in a name that is not UTF-8. With such a name, another key would be read or changed.
function checkNames(names) {
  const name = names.find((one) => one.includes("\ufffd"));
  if (name) throw new NotListed(`The name of the key ${name} is not text.`);
}

// All keys below a folder, without values.
export async function entriesBelow(dc, folder) {
  const entries = [];
  let after = "";
  do {
    const page = await pageOf(dc, folder, PAGE_KEYS, after);
    if (!page) return entriesAtConsul(dc, folder);
    checkCount(page.Count);
    checkNames(page.Keys.map(({ Key }) => Key));
    entries.push(...page.Keys);
    after = page.After;
  } while (after);
  return entries;
}

async function entriesAtConsul(dc, folder) {
  const names = await namesBelow(dc, folder);
  checkCount(names.length);
  checkNames(names);
  const entries = [];
  for (const some of groups(names)) entries.push(...(await stored(dc, some)).map(({ Value, ...entry }) => entry));
  return entries;
}

// The entry of a key without its value, with ExpiresAt if it expires. Null at Consul's servers, or without such a key.
export async function expiryOf(dc, key) {
  const page = await pageOf(dc, key, 1);
  return page?.Keys[0]?.Key === key ? { ...page.Keys[0], now: page.now } : null;
}

// Write a key if it has this ModifyIndex; 0 for a new key. Resolves to whether it was written.
// value: text, or bytes. expiresWith: the key whose time of expiry it gets, which may be itself.
export async function putKey(dc, { Key, Flags = 0, ModifyIndex = 0 }, value, expiresWith) {
  const put = async (route, more = "") => {
    const path = route + url`/${Key}?dc=${dc}&cas=${ModifyIndex}&flags=${Flags}` + more;
    return (await send(path, { method: "PUT", body: value })).json();
  };
  if (!expiresWith) return put("/v1/kv");
  try {
    return await put("/v1/txconsul/kv", url`&ttl_of=${expiresWith}`);
  } catch (error) {
    if (error.status !== 404) throw error;
  }
  return put("/v1/kv"); // keys do not expire in Consul
}

// The text of a value in base64, or null if it is no text.
export function textOf(value) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytesOf(value));
  } catch {
    return null;
  }
}
