// Copies or renames a key or a folder. All keys are copied first; a rename then deletes the old ones that have not
// changed. So an interruption leaves keys in both places, never in none. Most can be repeated from there.
import { html, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { bytesOf } from "../../data/api.js";
import { Modal, notify } from "../../dialog.js";
import { plural } from "../../parts.js";
import { Missing, useAnyWrite, usePermissions } from "../../data/permission_checks.js";
import { go, keyAddress } from "../../router.js";
import { SetWarning, mayCreateKeys } from "../../sets/managed.js";
import { problemOfName } from "./key_parts.js";
import {
  OPERATIONS_MAX,
  deleteUnchanged,
  entriesBelow,
  expiryOf,
  groups,
  putKey,
  stored,
  transact,
} from "./key_requests.js";
import { ReplicatedTarget, useReplications } from "./replicated.js";

const BYTES_MAX = 500000; // of a transaction; an agent takes 512 KiB by default
const REQUESTS_AT_ONCE = 3;
const TOO_MANY_REQUESTS = 429;

const transactionBytes = ({ Key, Value }) => (Value || "").length + 6 * Key.length + 100;

// Write new keys, in as few transactions as they fit into. A key that is there already is an error.
async function createTogether(dc, entries) {
  let waiting = [];
  let bytes = 0;
  const finish = async () => {
    const [error] = waiting.length ? await transact(dc, waiting) : [];
    if (error) throw new Error(error.What);
    [waiting, bytes] = [[], 0];
  };
  for (const entry of entries) {
    if (bytes + transactionBytes(entry) > BYTES_MAX) await finish();
    waiting.push({ Verb: "cas", Key: entry.Key, Value: entry.Value || "", Flags: entry.Flags, Index: 0 });
    bytes += transactionBytes(entry);
  }
  await finish();
}

// Copy one key with its expiry. Resolves to false if it has expired or was deleted meanwhile.
async function copyAlone(dc, { Key, Value, Flags }, to) {
  if (await putKey(dc, { Key: to, Flags }, bytesOf(Value), Key)) return true;
  if ((await stored(dc, [to])).length) throw new Error(`${to} exists already.`);
  return false;
}

// A copy that is made: {dc, from, to, isFolder}.
const newName = ({ from, to }, key) => to + key.slice(from.length);
const listed = ({ dc, isFolder }, name) => (isFolder ? entriesBelow(dc, name) : stored(dc, [name]));
const versionOf = ({ Key, ModifyIndex, Session }) => ({ Key, ModifyIndex, Session });

// The entries that an interrupted copy has copied. Fails if another key has one of the new names.
async function alreadyCopied(job, sources) {
  const { dc, isFolder } = job;
  const targets = new Map((await listed(job, job.to)).map((entry) => [entry.Key, entry]));
  const expires = async (entry) => Boolean((isFolder ? entry : await expiryOf(dc, entry.Key))?.ExpiresAt);
  const copied = [];
  for (const some of groups([...sources.keys()].filter((key) => targets.has(newName(job, key))))) {
    const copies = await stored(
      dc,
      some.map((key) => newName(job, key)),
    );
    for (const entry of await stored(dc, some)) {
      const copy = copies.find(({ Key }) => Key === newName(job, entry.Key));
      if (!copy) continue;
      const same = !sources.has(copy.Key) && copy.Value === entry.Value && copy.Flags === entry.Flags;
      if (!same || (await expires(sources.get(entry.Key))) !== (await expires(targets.get(copy.Key)))) {
        throw new Error(`${copy.Key} exists already. Nothing was changed.`);
      }
      copied.push(versionOf(entry));
    }
  }
  return copied;
}

async function copyRest(job, sources, copied) {
  // A transaction cannot write a key that expires. One that has changed since it was listed may do so by now.
  const fitsTransaction = (entry) => {
    const { ExpiresAt, ModifyIndex } = sources.get(entry.Key);
    return job.isFolder && !ExpiresAt && ModifyIndex === entry.ModifyIndex && transactionBytes(entry) < BYTES_MAX / 2;
  };
  const known = new Set(copied.map((entry) => entry.Key));
  for (const some of groups([...sources.keys()].filter((key) => !known.has(key)))) {
    const entries = await stored(job.dc, some);
    const together = entries.filter(fitsTransaction);
    await createTogether(
      job.dc,
      together.map((entry) => ({ ...entry, Key: newName(job, entry.Key) })),
    );
    copied.push(...together.map(versionOf));
    for (const few of groups(
      entries.filter((entry) => !fitsTransaction(entry)),
      REQUESTS_AT_ONCE,
    )) {
      const done = await Promise.all(few.map((entry) => copyAlone(job.dc, entry, newName(job, entry.Key))));
      copied.push(...few.filter((_, i) => done[i]).map(versionOf));
    }
    if (sources.size > OPERATIONS_MAX) notify(`Copied ${copied.length} of ${plural(sources.size, "key")}…`);
  }
}

// What to do after an error has interrupted a copy.
function adviceAfter(error, job, sources) {
  if (job.isFolder && [...sources.keys()].some((key) => newName(job, key).startsWith(job.from)))
    return `Do not repeat it: some copies belong in ${job.from} itself, and would be taken for originals. Finish it key by key.`;
  const mayPass = error.isOutage || error.isOfUnknownToken || error.status === TOO_MANY_REQUESTS;
  return mayPass ? "Do it again to go on." : "It cannot go on while the cause remains.";
}

async function copy(job, renames) {
  const { dc, from, to, isFolder } = job;
  const page = location.pathname;
  const entries = await listed(job, from);
  // The holder of a lock knows only the old name, which another session could then acquire.
  const locked = renames && entries.find((entry) => entry.Session);
  if (locked) throw new Error(`${locked.Key} is locked by a session, and cannot be renamed. Nothing was changed.`);
  const names = entries.map((entry) => newName(job, entry.Key));
  if (!(await mayCreateKeys(dc, names, to))) return;
  const sources = new Map(entries.map((entry) => [entry.Key, entry]));
  const copied = await alreadyCopied(job, sources);
  try {
    await copyRest(job, sources, copied);
    if (renames) for (const some of groups(copied.filter((entry) => !entry.Session))) await deleteUnchanged(dc, some);
  } catch (error) {
    const advice = adviceAfter(error, job, sources);
    throw new Error(`No key is lost: each is in ${from} or ${to}. ${advice} Cause: ${error.reason ?? error.message}`);
  }
  if (!copied.length) throw new Error(`There is nothing to copy in ${from}.`);
  // From a/b/ to a/, the copy of a/b/b/c is in the old folder.
  const copies = new Set(copied.map((entry) => newName(job, entry.Key)));
  const left = renames ? (await listed(job, from)).filter((entry) => !copies.has(entry.Key)).length : 0;
  if (left) notify(`Copied to ${to}. ${plural(left, "key")} of ${from} changed meanwhile and stayed there.`, "warning");
  else notify(`${renames ? "Renamed" : "Copied"} to ${to}`);
  if (location.pathname === page) go(keyAddress(dc, to, isFolder ? "" : "edit"));
}

function problemOf({ from, to, isFolder }) {
  if (isFolder) return to.startsWith(from) && "A folder cannot be copied into itself.";
  return to.endsWith("/") && "A name that ends with a slash is a folder. Add the name of the key.";
}

function NewName({ dc, from, isFolder, renames, filtered, end }) {
  const [input, setInput] = useState(from);
  const to = isFolder ? input.replace(/\/*$/, "/") : input;
  const may = usePermissions(dc, [["key", "write", to]]);
  const replicated = useReplications(dc);
  const isLoading = !replicated.replications && !replicated.error;
  const problem = to !== from && (problemOfName(to) || problemOf({ from, to, isFolder }));
  const verb = renames ? "Rename" : "Copy";
  const label = renames ? `New name of the ${isFolder ? "folder" : "key"}` : "Name of the copy";
  const submit = (event) => {
    event.preventDefault();
    end(to);
  };
  return html`<${Modal} label=${`${verb} ${from}`} onClose=${() => end("")}><form method="post" onSubmit=${submit}>
    <h2>${verb} ${from}</h2>
    <p class="soft">Values, flags and times of expiry are kept, and no other key is overwritten.
      ${!renames && " Locks are not copied."}${filtered && " Only keys that your token may read are copied."}</p>
    ${renames && html`<${SetWarning} dc=${dc} kind=${isFolder ? "folder" : "key"} object=${{ Key: from }} />`}
    <label class="field">${label}
      <input required autofocus value=${input} onInput=${(event) => setInput(event.target.value)} /></label>
    ${problem && html`<p class="problem">${problem}</p>`}
    ${
      to !== from &&
      html`<${Missing} permission=${may} />
      <${ReplicatedTarget} of=${replicated} name=${to} isFolder=${isFolder} />`
    }
    <div class="actions"><button type="button" onClick=${() => end("")}>Cancel</button>
      <button class="main" disabled=${to === from || Boolean(problem) || isLoading || !may.all}>${verb}</button></div></form><//>`;
}

// The two buttons. needs: the permissions to delete the old keys. unavailable, notRenamed: why both, or one, are disabled.
export function CopyAndRename({ dc, from, isFolder, needs, unavailable, notRenamed, filtered }) {
  const [question, setQuestion] = useState(null);
  const { missing } = useAnyWrite(dc, ["key"]);
  const run = (renames) => async () => {
    const to = await new Promise((end) => setQuestion({ renames, end }));
    setQuestion(null);
    if (to) await copy({ dc, from, to, isFolder }, renames);
  };
  return html`<${Action} dc=${dc} unavailable=${unavailable || missing} run=${run(false)}>Copy…<//>
    <${Action} dc=${dc} needs=${needs} unavailable=${unavailable || notRenamed} run=${run(true)}>Rename…<//>
    ${question && html`<${NewName} dc=${dc} from=${from} isFolder=${isFolder} filtered=${filtered} ...${question} />`}`;
}
