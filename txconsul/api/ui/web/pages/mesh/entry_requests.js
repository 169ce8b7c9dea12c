// Reads, checks and writes config entries. Every write uses check-and-set.
import { send, url, write } from "../../data/api.js";
import { homeDatacenter, options } from "../../options.js";
import { formatExactly, parseExactly } from "./exact_json.js";

const ATTEMPTS = 3;
const SET_BY_SERVERS = ["CreateIndex", "ModifyIndex", "Hash", "Status"];

// Somebody else has changed the entry. theirs: what is stored now; null if it was deleted.
export class Conflict extends Error {
  constructor(theirs) {
    super("Somebody else has changed this meanwhile. Nothing was saved.");
    this.theirs = theirs;
  }
}

export const entryPath = (dc, kind, name) => url`/v1/config/${kind}/${name}?dc=${dc}`;

// The entry, with exact numbers; null if there is none.
export async function readEntry(dc, kind, name, { stale = false } = {}) {
  try {
    return parseExactly(await (await send(entryPath(dc, kind, name) + (stale ? "&stale" : ""))).text());
  } catch (error) {
    if (error.status === 404) return null;
    throw error;
  }
}

// The fields that users set, as JSON. Empty for no entry.
export function textOf(entry) {
  if (!entry) return "";
  const fields = Object.entries(entry).filter(([name]) => !SET_BY_SERVERS.includes(name));
  return `${formatExactly({ Kind: entry.Kind, Name: entry.Name, ...Object.fromEntries(fields) })}\n`;
}

// Servers of Consul do not name the primary datacenter. The agent's configuration does, unless it names the agent's
// own, which is also the default.
const assumedPrimary = (dc) => (options.primaryDatacenter === homeDatacenter ? dc : options.primaryDatacenter);

// Let the servers check a text in JSON or HCL, or the deletion of its entry. Nothing is written.
// Resolves to {entry, checked, primary}, or fails with what is wrong.
// Entries are written in the primary datacenter, and only its indexes count for check-and-set.
export async function validate(dc, body, { deletes = false, signal } = {}) {
  const path = url`/v1/txconsul/config/validate?dc=${dc}` + (deletes ? "&delete" : "");
  const result = parseExactly(await (await send(path, { method: "POST", body, signal, changes: false })).text());
  const primary = result.PrimaryDatacenter || assumedPrimary(dc);
  // Exports are not replicated, so the page of a secondary datacenter must not change those of the primary one.
  if (result.Entry.Kind === "exported-services" && primary !== dc) {
    throw new Error(`Only the primary datacenter, ${primary}, has exported services. Choose it to change them.`);
  }
  return { entry: result.Entry, checked: result.Checked, primary };
}

export const validateDeletion = (dc, kind, name) =>
  validate(dc, JSON.stringify({ Kind: kind, Name: name }), { deletes: true });

// change: gets the stored entry or null, and returns the text of the new one, null to delete it, or false to cancel.
// It may throw a Conflict. It is called again if the entry changes before the write. Resolves to false if it cancels.
export async function changeEntry(primary, kind, name, change) {
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const stored = await readEntry(primary, kind, name);
    const text = await change(stored);
    if (text === false) return false;
    if (text === null && !stored) return true;
    const cas = url`&cas=${stored?.ModifyIndex ?? 0}`;
    const done = await (text === null
      ? write("DELETE", entryPath(primary, kind, name) + cas)
      : write("PUT", url`/v1/config?dc=${primary}` + cas, text));
    if (done) return true;
  }
  throw new Error(
    `Nothing was saved: check-and-set failed ${ATTEMPTS} times.` +
      ` If ${primary} is a secondary datacenter, choose the primary one.`,
  );
}
