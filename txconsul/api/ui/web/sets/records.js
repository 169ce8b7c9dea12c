// The records in which sets list their objects. cli/commands/apply/record_format.py describes them.
import { bytesOf, send, url } from "../data/api.js";
import { isFiltered } from "../data/live_query.js";
import { sha256 } from "./sha256.js";

export const RECORDS = "txconsul/sets/";
const FORMAT = 1;
const ROW_BYTES = 12;
const DIGEST_COLUMNS = 8;
const COUNT_MAX = 1 << 20; // so that a value that is no real record cannot fill the memory

const encoder = new TextEncoder();

// What stands for an object in a record.
export function digestOf(kind, name) {
  const [first, second] = sha256(encoder.encode(`${kind}:${kind === "key" ? name : name.toLowerCase()}`));
  return first * 2 ** 16 + (second >>> 16);
}

// Fails if the stream has another length.
async function inflate(bytes, length) {
  const result = new Uint8Array(length);
  const reader = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate")).getReader();
  let filled = 0;
  for (let part; (part = (await reader.read()).value); filled += part.length) result.set(part, filled);
  if (filled < length) throw new Error("The record is incomplete.");
  return result;
}

async function decode({ Key, Value }) {
  const { Format, KeyPrefix, Count, Objects } = JSON.parse(new TextDecoder().decode(bytesOf(Value)));
  if (Format !== FORMAT || !(Count <= COUNT_MAX)) throw new Error("The record has an unknown format.");
  const columns = await inflate(bytesOf(Objects), Count * ROW_BYTES);
  const digests = new Set();
  for (let row = 0, digest = 0; row < Count; row++) {
    let step = 0;
    for (let column = 0; column < DIGEST_COLUMNS; column++) step = step * 256 + columns[column * Count + row];
    digest += step;
    digests.add(digest);
  }
  return { set: Key.split("/")[2], keyPrefix: String(KeyPrefix), digests };
}

// {entries, lacks}: the keys at a path, and the access that the token lacks for further ones, if any.
async function readEntries(path) {
  const response = await send(`${path}&stale`).catch((error) => (error.status === 404 ? error : Promise.reject(error)));
  return { entries: response.ok ? await response.json() : [], lacks: isFiltered(response.headers) && "read" };
}

// Where a token may not list all records, it may still read those of some sets.
async function readAllOrSome(dc, folder, likelySets) {
  try {
    return await readEntries(url`/v1/kv/${RECORDS}?dc=${dc}&recurse`);
  } catch (error) {
    if (error.status !== 403) throw error;
    const reads = likelySets.map((set) => readEntries(url`/v1/kv/${`${RECORDS}${set}/${folder}`}?dc=${dc}`));
    const entries = (await Promise.allSettled(reads)).flatMap(({ value }) => value?.entries || []);
    return { entries, lacks: "list" };
  }
}

// {records, lacks}: the records of one folder of all sets, as {set, keyPrefix, digests}, and "read" or "list" if the
// token may miss some for lack of that access. Those that are damaged are left out.
export async function readRecords(dc, folder, likelySets = []) {
  const { entries, lacks } = await readAllOrSome(dc, folder, likelySets);
  const wanted = entries.filter(({ Key }) => Key.split("/").slice(3).join("/") === folder);
  const records = (await Promise.allSettled(wanted.map(decode))).map((result) => result.value).filter(Boolean);
  return { records, lacks };
}
