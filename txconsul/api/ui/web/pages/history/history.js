// Who has changed what. The browser's history keeps how many parts were read, and which rows are open.
import { html, useState } from "../../vendor/preact-htm.js";
import { now } from "../../data/clock.js";
import { storedToken } from "../../data/token.js";
import { List } from "../../list.js";
import { options } from "../../options.js";
import { Empty, Heading, Loaded, Nothing } from "../../parts.js";
import { remember } from "../../router.js";
import { loadStyles } from "../../styles.js";
import { Ago } from "../../time.js";
import { useParts } from "../keys/use_parts.js";
import { Change } from "./change.js";
import { HistoryFilters, addsKeys, useFilters } from "./filters.js";
import { INTENTIONS, identityOf, isChange, readChanges } from "./requests.js";

await Promise.all([loadStyles("keys"), loadStyles("history")]);

const WAIT_MS = 300; // while a name is typed
const EMPTY_PARTS_MAX = 5; // that are read one after the other without a question
const SEARCHED_ROWS = 2000; // of one part, if the page itself looks for an author's name
const UNIT_MS = { m: 60e3, h: 3600e3, d: 86400e3 };
const END = { Changes: [], Next: 0 };
const NEVER_RECORDED =
  "The history never has reads, logins, nodes, services, checks, sessions, prepared queries, peerings, the CA's" +
  " settings or other commands of operators.";

// since: a duration such as 90m, or a time of RFC 3339.
function timeOf(since) {
  const [, count, unit] = /^(\d{1,5})([mhd])$/.exec(since) || [];
  return count ? new Date(Math.max(now() - count * UNIT_MS[unit], 0)).toISOString() : since;
}

// previous: the page before this one, if any.
async function readPage(dc, { kind, name, source, by, author, since }, previous, signal) {
  if (previous && !previous.Next) return END;
  const named = kind === "key" && name.endsWith("/") ? { prefix: name } : { name };
  const limit = author && SEARCHED_ROWS;
  const page = await readChanges(
    { dc, kind, ...named, source, by, since: timeOf(since), limit, before: previous?.Next },
    signal,
  );
  const wanted = author.trim().toLowerCase();
  const mayBeAuthor = ({ Type, Name, AccessorID }) =>
    Type === "unknown" || Name.toLowerCase().includes(wanted) || AccessorID.startsWith(wanted);
  return {
    ...page,
    Changes: page.Changes.filter((row) => row.Action === "gap" || mayBeAuthor(row.Author)),
    hidesAuthors: page.Changes.some(({ Author }) => Author.Type === "token" && !Author.AccessorID),
  };
}

const keysProblem = ({ message }) =>
  message.includes("keeps no events of keys")
    ? "Changes of keys are not recorded, since the servers have no kv_events."
    : `Changes of keys could not be searched: ${message}`;

// A part has a page of the chosen kinds, and one of keys, which the servers list apart.
function useChanges(dc, filters) {
  const [partsBefore] = useState(history.state?.parts ?? 0);
  const readPart = async (previous, signal) => {
    const readKeys = () =>
      readPage(dc, { ...filters, kind: "key" }, previous?.keys, signal).catch((error) =>
        previous ? Promise.reject(error) : { ...END, problem: keysProblem(error) },
      );
    const pages = [readPage(dc, filters, previous?.chosen, signal), addsKeys(filters) ? readKeys() : END];
    const [chosen, keys] = await Promise.all(pages);
    const hasMore = chosen.Next > 0 || keys.Next > 0;
    return { chosen, keys, rows: [...chosen.Changes, ...keys.Changes], hasMore, readAt: now() };
  };
  const goesOn = (parts) => {
    const { hasMore, rows } = parts.at(-1);
    return hasMore && (parts.length < partsBefore || (!rows.length && parts.length % EMPTY_PARTS_MAX > 0));
  };
  return useParts("", readPart, { goesOn, wait: history.state?.field ? WAIT_MS : 0 });
}

function notesOf(filters, parts, isFiltered) {
  const isUnmatched = !parts.some(({ rows }) => rows.some(isChange));
  const hidesAuthors = parts.some(({ chosen, keys }) => chosen.hidesAuthors || keys.hidesAuthors);
  const { keys, hasMore } = parts.at(-1);
  return [
    filters.by && isUnmatched && "The search takes the accessor ID of a token, not its secret.",
    filters.author && hidesAuthors && "Without acl:read, you cannot search for other authors.",
    isFiltered && "Changes that your token may not read are left out.",
    !filters.kind && !addsKeys(filters) && "To list changes of keys, choose the kind key, an author or a time.",
    parts[0].keys.problem,
    isUnmatched || addsKeys(filters)
      ? NEVER_RECORDED
      : ["", "token"].includes(filters.kind) && "Logins and logouts are not recorded.",
    hasMore ? "The server has more." : "The server keeps no older change that matches.",
    keys.Next > 0 && "Further changes of keys may belong between these rows.",
  ].filter(Boolean);
}

// The history of one object begins with its newest change open, unless that may be of another intention.
function firstOpen({ name, source }, [first]) {
  return name && first && (!source || first.Sources?.includes(source)) ? [identityOf(first)] : [];
}

function Rows({ dc, filters, rows }) {
  const [opened, setOpened] = useState(() => history.state?.opened ?? firstOpen(filters, rows));
  const row = (change) => {
    const identity = identityOf(change);
    const isOpen = opened.includes(identity);
    const toggle = () => {
      const others = opened.filter((other) => other !== identity);
      remember({ opened: isOpen ? others : [...others, identity] });
      setOpened(history.state.opened);
    };
    return html`<${Change} key=${identity} dc=${dc} change=${change} source=${filters.source} isOpen=${isOpen}
      onToggle=${toggle} />`;
  };
  return html`<${List} items=${rows} row=${row} />`;
}

function Changes({ dc, filters, readAgain }) {
  const result = useChanges(dc, filters);
  if (result.error?.status === 404)
    return html`<${Empty} title="The history is not known">A server runs Consul or an earlier txconsul, which keeps none.<//>`;
  if (result.error?.status === 403 && filters.kind === INTENTIONS && !filters.by && storedToken())
    return html`<${Empty} title="Your token may not read this history">It needs${" "}
      <code>intention:read</code> for the destination ${filters.name}, or for a source of this cluster that you name.<//>`;
  const show = (parts) => {
    const rows = parts.flatMap((part) => part.rows).sort((a, b) => b.Index - a.Index);
    // Servers do not tell anonymous requests that something was left out.
    const filtered =
      parts.some(({ chosen, keys }) => chosen.Filtered || keys.Filtered) || (options.accessControl && !storedToken());
    const { hasMore } = parts.at(-1);
    const more = () => {
      remember({ parts: parts.length + 1 });
      result.more();
    };
    return html`${rows.length > 0 && html`<${Rows} dc=${dc} filters=${filters} rows=${rows} />`}
      ${!rows.length && !hasMore && html`<${Nothing} result=${{ filtered }} title="No changes">None that matches is recorded.<//>`}
      <div class="key-pages below" role="status">
        <span class="soft">Read <${Ago} time=${parts[0].readAt} />. ${notesOf(filters, parts, filtered).join(" ")}</span>
        ${hasMore && html`<button aria-disabled=${result.busy} onClick=${more}>Look further back</button>`}
        <button onClick=${readAgain}>Read it again</button></div>`;
  };
  return html`<${Loaded} of=${result} what="The history">${show}<//>`;
}

export function History({ dc }) {
  const filters = useFilters();
  const [reads, setReads] = useState(0);
  return html`<${Heading} title="History" note="Who has changed what" /><${HistoryFilters} filters=${filters} />
    <${Changes} key=${JSON.stringify([filters, reads])} dc=${dc} filters=${filters}
      readAgain=${() => setReads(reads + 1)} />`;
}
