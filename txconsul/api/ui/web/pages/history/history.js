// Who has changed what. The filters stand in the address: kind, name, by and since.
import { html, useState } from "../../vendor/preact-htm.js";
import { now } from "../../data/clock.js";
import { readEvenIfStale } from "../../data/live.js";
import { storedToken } from "../../data/token.js";
import { Choice, List } from "../../list.js";
import { options } from "../../options.js";
import { Empty, Heading, Loaded, Nothing } from "../../parts.js";
import { setQuery, useRoute } from "../../router.js";
import { loadStyles } from "../../styles.js";
import { Ago } from "../../time.js";
import { useParts } from "../keys/use_parts.js";
import { KINDS } from "../mesh/entry_kinds.js";
import { ACL_KINDS, Change, identityOf } from "./change.js";

await Promise.all([loadStyles("keys"), loadStyles("history")]);

const WAIT_MS = 300; // while a name is typed
const EMPTY_PARTS_MAX = 5; // that are read one after the other without a question
// A secret looks like an accessor ID, and must not get into the address. The servers need only so many characters.
const ACCESSOR_LENGTH = 8;
const UNIT_MS = { m: 60e3, h: 3600e3, d: 86400e3 };
const KIND_OPTIONS = [
  ["", "Any kind but keys"],
  ...["key", ...ACL_KINDS.keys(), ...KINDS.keys()]
    .filter((kind) => kind !== "bound-api-gateway")
    .map((kind) => [kind, kind]),
];
const SINCE_OPTIONS = [
  ["", "Any time"],
  ["10m", "Last 10 minutes"],
  ["1h", "Last hour"],
  ["1d", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
];

// since: a duration such as 90m, or a time of RFC 3339.
function timeOf(since) {
  const [, count, unit] = /^(\d{1,5})([mhd])$/.exec(since) || [];
  return count ? new Date(Math.max(now() - count * UNIT_MS[unit], 0)).toISOString() : since;
}

function pathOf(dc, { kind, name, by, since }, before) {
  const named = kind === "key" && name.endsWith("/") ? { prefix: name } : { name };
  const parameters = Object.entries({ dc, kind, ...(kind && named), by: by.trim(), since: timeOf(since), before });
  return `/v1/txconsul/history?${new URLSearchParams(parameters.filter(([, value]) => value))}`;
}

function useChanges(dc, filters) {
  const readPart = (previous, signal) =>
    readEvenIfStale(pathOf(dc, filters, previous?.Next), { signal }).then(
      (part) => ({ ...part, readAt: now() }),
      (error) => (error.status === 404 && !previous ? { unsupported: true } : Promise.reject(error)),
    );
  const goesOn = (parts) => parts.at(-1).Next > 0 && !parts.at(-1).Changes.length && parts.length % EMPTY_PARTS_MAX > 0;
  return useParts("", readPart, { goesOn, wait: filters.name || filters.by ? WAIT_MS : 0 });
}

function Changes({ dc, filters, readAgain }) {
  const result = useChanges(dc, filters);
  const show = (parts) => {
    if (parts[0].unsupported)
      return html`<${Empty} title="The history is not known">A server runs Consul or an earlier txconsul, which keeps none.<//>`;
    const changes = parts.flatMap((part) => part.Changes);
    // Servers do not tell anonymous requests that something was left out.
    const filtered = parts.some((part) => part.Filtered) || (options.accessControl && !storedToken());
    const hasMore = parts.at(-1).Next > 0;
    const row = (change, i) =>
      html`<${Change} key=${identityOf(change)} dc=${dc} change=${change} isOpen=${i === 0 && Boolean(filters.name)} />`;
    const isUnmatched = changes.every(({ Action }) => ["gap", "restore"].includes(Action)); // these are always listed
    const notes = [
      filters.by && isUnmatched && "The search takes the accessor ID of a token, not its secret.",
      filtered && "Changes that your token may not read are left out.",
      !filters.kind && "Changes of keys are listed only with the kind key.",
      ["", "token"].includes(filters.kind) && "Logins and logouts are not recorded.",
      hasMore ? "The server has more." : "The server keeps no older change that matches.",
    ];
    return html`${changes.length > 0 && html`<${List} items=${changes} row=${row} />`}
      ${!changes.length && !hasMore && html`<${Nothing} result=${{ filtered }} title="No changes">None that matches is recorded.<//>`}
      <div class="key-pages below" role="status">
        <span class="soft">Read <${Ago} time=${parts[0].readAt} />. ${notes.filter(Boolean).join(" ")}</span>
        ${hasMore && html`<button aria-disabled=${result.busy} onClick=${result.more}>Look further back</button>`}
        <button onClick=${readAgain}>Read it again</button></div>`;
  };
  return html`<${Loaded} of=${result} what="The history">${show}<//>`;
}

const Text = ({
  name,
  label,
  value,
  shorten = (text) => text,
}) => html`<div class="search"><input type="search" aria-label=${label}
  placeholder=${label} value=${value} onInput=${(event) => setQuery({ [name]: shorten(event.target.value) })} /></div>`;

export function History({ dc }) {
  const { kind = "", name = "", by = "", since = "" } = useRoute().query;
  const [reads, setReads] = useState(0);
  const filters = { kind, name, by, since };
  return html`<${Heading} title="History" note="Who has changed what" />
    <div class="find" role="search"><${Choice} name="kind" label="Kind" options=${KIND_OPTIONS} chosen=${kind} />
      ${kind && html`<${Text} name="name" label=${kind === "key" ? "Key, or folder with a final /" : "Name or ID"} value=${name} />`}
      <${Text} name="by" label="Accessor ID of the author" value=${by}
        shorten=${(text) => text.trim().slice(0, ACCESSOR_LENGTH)} />
      <${Choice} name="since" label="Time" options=${SINCE_OPTIONS} chosen=${since} /></div>
    <${Changes} key=${JSON.stringify([filters, reads])} dc=${dc} filters=${filters}
      readAgain=${() => setReads(reads + 1)} />`;
}
