// The history of a key, and the deleted keys of a folder, as far as a server has them.
import { html, useMemo, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { bytesOf, url, withQuery } from "../../data/api.js";
import { notify } from "../../dialog.js";
import { Diff, reviewThenSave } from "../../text/diff.js";
import { Icon } from "../../icons.js";
import { Filters, List } from "../../list.js";
import { readEvenIfStale } from "../../data/live.js";
import { Heading, Loaded, plural, size } from "../../parts.js";
import { go, keyAddress, useRoute } from "../../router.js";
import { warningForSet } from "../../sets/managed.js";
import { Ago, dateAndTime } from "../../time.js";
import { Author } from "../history/author.js";
import { changesAddress } from "../history/links.js";
import { keptOf } from "./key_editor.js";
import { comparable, historyAddress, sizeOf, trailOf } from "./key_parts.js";
import { putKey } from "./key_requests.js";
import { useParts } from "./use_parts.js";

const EMPTY_PARTS_MAX = 5; // that are read one after the other without a question
const WAIT_MS = 400; // while a name is typed
const TYPES = { put: "Written", lock: "Locked", unlock: "Unlocked", delete: "Deleted", expire: "Expired" };

const isDeletion = (change) => change.Type === "delete" || change.Type === "expire";

function useHistory(path, { version, wait }) {
  const readPart = (previous, signal) =>
    readEvenIfStale(withQuery(path, `before=${previous?.Before || 0}`), { signal }).catch((error) => {
      if (error.status === 404) return { unsupported: true };
      throw error;
    });
  const goesOn = (parts) => {
    const { Before, Changes } = parts.at(-1);
    return Before > 0 && !Changes?.length && parts.length % EMPTY_PARTS_MAX > 0;
  };
  return useParts(`${path} ${version}`, readPart, { goesOn, wait });
}

// Earlier releases did not keep the time of a write. Theirs is early by each downtime of the server, or begins anew.
const When = ({ change }) => html`<${Ago} time=${change.Time} />${!change.TimeIsExact && " (estimated)"}`;

// A function from the index of one of a key's changes to its author, if that is known.
function useAuthors({ dc, name }, changes) {
  const [after, end] = [changes.at(-1).Index - 1, changes[0].Index + 1];
  const path = url`/v1/txconsul/history?dc=${dc}&kind=key&name=${name}&limit=0&after=${after}`;
  const readPart = (previous, signal) => readEvenIfStale(`${path}&before=${previous?.Next ?? end}`, { signal });
  const { data = [] } = useParts(`${path} ${end}`, readPart, { goesOn: (parts) => parts.at(-1).Next > 0 });
  const rows = data.flatMap((part) => part.Changes).filter((row) => row.Action !== "gap");
  const authors = new Map(rows.map((row) => [row.Index, row.Author]));
  return (index) => authors.get(index);
}

// How far back the history has been read, and whether there is more.
function Reach({ result, none }) {
  const { Before } = result.data.at(-1);
  const since = result.data.findLast((part) => part.Since)?.Since;
  if (!since)
    return html`<p class="soft below">The server's history has just begun. What happened before is not known.</p>`;
  const time = html`${dateAndTime(new Date(since))} (<${Ago} time=${since} />)`;
  const rest = Before ? "The server has more." : "The server keeps nothing older.";
  return html`<div class="key-pages below" role="status">
    <span class="soft">${none ? `No ${none} since ` : "This goes back to "}${time}. ${rest}</span>
    ${Before > 0 && html`<button aria-disabled=${result.busy} onClick=${result.more}>Look further back</button>`}</div>`;
}

// The writes whose changes the server could not record.
function Gaps({ gaps }) {
  if (!gaps.length) return null;
  const { Index, Time } = gaps[0];
  const earlier = gaps.length > 1 && ` So did ${plural(gaps.length - 1, "earlier write")}.`;
  return html`<p class="note warning"><span>This history has a gap. The write at index ${Index} (<${Ago} time=${Time} />)
    changed more than the server can store, and is no longer in its memory.${earlier}</span></p>`;
}

// children: a function of the changes and the gaps, which is called if there are changes. what: is missing otherwise.
function Changes({ result, what, children }) {
  const show = (parts) => {
    if (parts[0].unsupported) {
      return html`<p class="soft below">The history is not known: the servers run Consul.</p>`;
    }
    if (!parts[0].Enabled) {
      return html`<p class="soft below">To keep a history of keys, set <code>kv_events { enabled = true }</code> at all servers.</p>`;
    }
    const changes = parts.flatMap((part) => part.Changes || []);
    const gaps = parts.flatMap((part) => part.Gaps || []);
    const { Enabled } = parts.at(-1);
    return html`<${Gaps} gaps=${gaps} />
      ${changes.length > 0 && children(changes, gaps)}
      ${
        Enabled
          ? html`<${Reach} result=${result} none=${!changes.length && !gaps.length && what} />`
          : html`<p class="soft below">Older changes are not known: a server without a history has responded.</p>`
      }`;
  };
  return html`<${Loaded} of=${result} what="The history">${show}<//>`;
}

// version: {Value, Flags}. Its flags are undefined if they are not known.
async function restore({ dc, name, entry, expires }, version) {
  const Flags = version.Flags ?? entry?.Flags ?? "0";
  const flags = Flags === (entry?.Flags ?? "0") ? "" : ` Its flags become ${Flags}.`;
  const save = async () => {
    const target = { Key: name, Flags, ModifyIndex: entry?.ModifyIndex };
    const saved = await putKey(dc, target, bytesOf(version.Value), entry && name);
    if (!saved) notify("Not restored: the key was changed meanwhile.", "warning");
    return saved;
  };
  const effect = entry ? keptOf(entry, expires) : "The key is created again. It will not expire, and has no lock.";
  const restored = await reviewThenSave({
    title: `Restore this version of ${name}?`,
    text: `${effect}${flags} ${await warningForSet(dc, "key", { Key: name })}`.trim(),
    ...comparable(entry?.Value, version.Value),
    label: "Now → restored",
    action: "Restore",
    save,
  });
  if (!restored) return;
  notify(`Restored ${name}`);
  go(keyAddress(dc, name, "edit"));
}

const versionOf = (change) => ({ Value: isDeletion(change) ? change.OldValue : change.Value, Flags: change.Flags });

// older: the change before it, if it is known.
function Details({ of, change, older }) {
  const texts = useMemo(() => comparable(change.OldValue, change.Value), [change.OldValue, change.Value]);
  const { dc, name, entry } = of;
  const isPresent = ({ Value, Flags }) => entry && entry.Value === Value && entry.Flags === (Flags ?? entry.Flags);
  const undoes = change.Index === entry?.ModifyIndex && older && !isDeletion(older);
  const version = versionOf(undoes ? older : change);
  const verb = undoes
    ? "Undo this change…"
    : isDeletion(change)
      ? "Restore the deleted value…"
      : "Restore this version…";
  return html`<div class="key-version"><${Diff} ...${texts} label=${change.Type ? "Before → after" : "Value"} />
    <div class="actions">
      ${change.Session && html`<span class="soft">Session <code>${change.Session}</code></span>`}<i class="space"></i>
      <${Action} dc=${dc} needs=${[["key", "write", name]]} run=${() => restore(of, version)}
        unavailable=${isPresent(version) && "The key has that value now."}>${verb}<//></div></div>`;
}

function Version({ of, change, older, author, isFirst }) {
  const [open, setOpen] = useState(isFirst);
  const facts = [
    change.Index && `index ${change.Index}`,
    Number(change.Flags) > 0 && `flags ${change.Flags}`,
    change.ExpiresAt && `until ${dateAndTime(new Date(change.ExpiresAt))}`,
    size(sizeOf(versionOf(change).Value)),
  ];
  return html`<li><button class="row key-change" aria-expanded=${open} onClick=${() => setOpen(!open)}>
      <strong>${TYPES[change.Type] || "Earlier value"}</strong>
      <span>${change.Time ? html`<${When} change=${change} />` : "time not known"}
        ${author && html` · <${Author} author=${author} />`}
        ${isFirst && !isDeletion(change) && change.Index >= of.entry?.ModifyIndex && html` <span class="tag yours">current</span>`}</span>
      <span class="soft">${facts.filter(Boolean).join(" · ")}</span></button>
    ${open && html`<${Details} of=${of} change=${change} older=${older} />`}</li>`;
}

function Versions({ of, changes, gaps }) {
  const authorOf = useAuthors(of, changes);
  const oldest = changes.at(-1);
  const all = oldest.OldValue && !isDeletion(oldest) ? [...changes, { Value: oldest.OldValue }] : changes;
  const olderThan = (i) => !gaps.some(({ Index }) => all[i + 1]?.Index < Index && Index < all[i].Index) && all[i + 1];
  const rowOf = (change, i) => html`<${Version} key=${`${change.Index} ${i}`} of=${of} change=${change}
    older=${olderThan(i)} author=${authorOf(change.Index)} isFirst=${i === 0} />`;
  return html`<${List} items=${all} row=${rowOf} />
    <p class="soft below"><a href=${changesAddress(of.dc, { kind: "key", name: of.name })}>Show it on the page History</a></p>`;
}

// of: {dc, name, entry, expires}; entry is null for a key that does not exist.
export function History(of) {
  // To read the history costs the server much, so it does not follow a key that changes often.
  const index = of.entry?.ModifyIndex || 0;
  const [readAt, setReadAt] = useState(index);
  const result = useHistory(url`/v1/txconsul/kv/history?dc=${of.dc}&key=${of.name}`, { version: readAt });
  const versions = (changes, gaps) => html`<${Versions} of=${of} changes=${changes} gaps=${gaps} />`;
  const newest = result.data?.[0].Changes?.[0];
  const hasPresent = newest && (of.entry ? newest.Index >= index : isDeletion(newest));
  return html`${
    readAt !== index &&
    !hasPresent &&
    result.data?.[0].Enabled &&
    html`<div class="note warning"><span>The key has changed since this history was read.</span>
      <button onClick=${() => setReadAt(index)}>Read it again</button></div>`
  }
    <${Changes} result=${result} what="change of this key">${versions}<//>`;
}

export function DeletedKeys({ dc, folder }) {
  const { filter = "" } = useRoute().query;
  const path = url`/v1/txconsul/kv/deletions?dc=${dc}&prefix=${folder + filter}`;
  const result = useHistory(path, { wait: filter ? WAIT_MS : 0 });
  const omitted = (result.data || []).reduce((sum, part) => sum + (part.Omitted || 0), 0);
  const rowOf = ({ Key, Type, ...change }) => html`<li key=${Key}><a class="row key" href=${historyAddress(dc, Key)}>
    <${Icon} name="key" /><strong>${Key.slice(folder.length) || Key}</strong>
    <span class="soft">${TYPES[Type].toLowerCase()}</span><span class="soft key-size"><${When} change=${change} /></span></a></li>`;
  const lastOfEach = (changes) => {
    const seen = new Set();
    return html`<${List} items=${changes.filter(({ Key }) => !seen.has(Key) && seen.add(Key))} row=${rowOf} />`;
  };
  return html`<${Heading} title="Deleted keys" trail=${trailOf(dc, `${folder}deleted`)}
      note="Open one to restore it. Some may exist again by now." />
    <${Filters} placeholder="Beginning of the name" />
    ${
      omitted > 0 &&
      html`<p class="note warning">Many keys were deleted at once. To find one of the ${plural(omitted, "other")}, type
        the beginning of its name.</p>`
    }
    <${Changes} result=${result} what="deletion of a key that you may read">${lastOfEach}<//>`;
}
