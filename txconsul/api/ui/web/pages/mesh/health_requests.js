// Reads of instances and their health, which also work without a leader.
import { parseBody, send } from "../../data/api.js";
import { OUT_OF_REACH } from "../../data/connection.js";
import { allowingStale, isFiltered, outageFor } from "../../data/live_query.js";

// Resolves to {rows, filtered}. filtered: the token may not read all rows.
export async function readSome(path, signal) {
  const outage = outageFor(path);
  if (OUT_OF_REACH.includes(outage?.cause)) throw new Error(`${outage.title}.`);
  const response = await send(outage ? allowingStale(path) : path, { signal, isStrict: true });
  return { rows: parseBody(await response.text()) || [], filtered: isFiltered(response.headers) };
}

// Resolves to the rows, and fails if the token may not read them all.
export async function readAll(path, signal) {
  const { rows, filtered } = await readSome(path, signal);
  if (filtered) throw new Error("Your token may not read all instances.");
  return rows;
}

// Whether proxies send requests to an instance.
export const isUsable = ({ Checks }, onlyPassing = false) =>
  Checks.every(({ Status }) => Status === "passing" || (Status === "warning" && !onlyPassing));
