// One row of the history. Opened, it has its differences and the command that takes it back.
import { html } from "../../vendor/preact-htm.js";
import { Loaded, plural } from "../../parts.js";
import { address, decoded, keyAddress } from "../../router.js";
import { entryWithMarkOf, withoutMark } from "../../sets/marks.js";
import { Diff } from "../../text/diff.js";
import { Ago, dateAndTime, dateOf } from "../../time.js";
import { comparable } from "../keys/key_parts.js";
import { useParts } from "../keys/use_parts.js";
import { Author } from "./author.js";
import { Invitation } from "./invitation.js";
import { changesAddress, objectChangesAddress } from "./links.js";
import { INTENTIONS, atIndex, identityOf, readChanges } from "./requests.js";
import { Undo } from "./undo.js";

const ACTIONS = { create: "Created", update: "Changed", delete: "Deleted" };
const SHOWN_SOURCES = 3;
const OMITTED = {
  denied: "Only a token that may write this object gets its differences, and can undo the change.",
  expired: "The differences were dropped because of their age, so this change can no longer be undone.",
  "too-large": "The object was too large to be kept, so this change cannot be undone.",
};
// The kinds of ACL objects, with the part of their pages' addresses.
export const ACL_KINDS = new Map([
  ["token", "tokens"],
  ["policy", "policies"],
  ["role", "roles"],
  ["auth-method", "auth-methods"],
  ["binding-rule", "binding-rules"],
]);

function pageOf(dc, { Kind, ID, Name }) {
  if (Kind === "key") return keyAddress(dc, Name, "edit");
  return ACL_KINDS.has(Kind) ? address(dc, "acls", ACL_KINDS.get(Kind), ID) : address(dc, "config", Kind, Name);
}

// The rules of a policy are shown as they were written.
function textOf(object) {
  if (!object) return "";
  const { Rules, ...rest } = entryWithMarkOf(null, withoutMark(object));
  const [rules, fields] = typeof Rules === "string" ? [`${Rules}\n`, rest] : ["", { ...rest, Rules }];
  return `${rules}${JSON.stringify(fields, null, 2)}\n`;
}

function KeyDifferences({ before, after }) {
  const changed = (label, textOfKey) => {
    const [old, now] = [before, after].map((key) => textOfKey(key ?? {}));
    return old !== now && html`<p class="soft below">${label}: ${old} → ${now}</p>`;
  };
  return html`<${Diff} ...${comparable(before?.Value, after?.Value)} label="Value before → after" />
    ${changed("Flags", (key) => key.Flags ?? "0")}${changed("Session", (key) => key.Session || "none")}
    ${changed("Expires", (key) => (key.ExpiresAt ? dateAndTime(new Date(key.ExpiresAt)) : "never"))}`;
}

function Differences({ change: { Kind, Before, After, Partial } }) {
  if (Kind === "key") return html`<${KeyDifferences} before=${Before} after=${After} />`;
  const [before, after] = [Before, After].map(textOf);
  return html`<${Diff} before=${before} after=${after} label="Before → after" />
    ${Partial && html`<p class="soft below">The entry is large, so the intentions that have not changed are left out.</p>`}
    ${/<hidden(, new)?>/.test(before + after) && html`<p class="soft below">The history keeps no credentials. They are shown as ${"<hidden>"}, or as ${"<hidden, new>"} where they have changed.</p>`}`;
}

// source: the page's filter. A token may be able to read the change only as one of that source.
function Details({ dc, change, source }) {
  const { Index, Time, Kind, ID, Author: author } = change;
  const isInvitation = Kind === "invitation";
  const result = useParts("", (_, signal) =>
    readChanges({ dc, source, ...atIndex(Index), content: "true" }, signal, change),
  );
  const content = ([{ Changes }]) => {
    const whole = Changes.find((one) => identityOf(one) === identityOf(change));
    if (!whole) return html`<p class="soft below">The server that has responded does not have this change.</p>`;
    if (whole.Omitted)
      return html`<p class="soft below">${OMITTED[whole.Omitted] || "The differences are not known."}</p>`;
    return html`<${Differences} change=${whole} />${!isInvitation && html`<${Undo} dc=${dc} change=${whole} />`}`;
  };
  return html`<div class="key-version"><${Loaded} of=${result} what="The change">${content}<//>
    ${isInvitation && html`<${Invitation} dc=${dc} id=${ID} />`}
    <p class="soft change-links"><span>${dateOf(Time) && dateAndTime(dateOf(Time))}</span>
      ${!isInvitation && html`<a href=${pageOf(dc, change)}>Its page</a>`}
      <a href=${objectChangesAddress(dc, change)}>All its changes</a>
      ${Kind === "token" && html`<a href=${changesAddress(dc, { by: ID })}>What it has changed</a>`}
      ${
        author.AccessorID &&
        html`<a href=${changesAddress(dc, { by: author.AccessorID })}>All changes by <${Author} author=${author} /></a>`
      }</p></div>`;
}

// A gap or a restore.
function Interruption({ change: { Index, Time, Action, Kind, ID, Name, Cause, Author: author } }) {
  const missing =
    Cause === "large-write"
      ? html`The changes of this write are missing${ID && html`, all of keys that begin with <code>${decoded(ID)}</code>`}`
      : `Changes${Kind === "cluster" ? "" : ` of the kind ${Kind}`} up to here may be missing`;
  const text =
    Action === "gap"
      ? html`<strong>Gap.</strong> ${missing}: ${Name}.`
      : html`<strong>Restored</strong> the ${Name}, which took back all changes after it. By <${Author} author=${author} />.`;
  return html`<li class="interruption warning"><span>${text}</span>
    <span class="soft"><${Ago} time=${Time} /> · index ${Index}</span></li>`;
}

// A row of intentions names their sources, beginning with the one that the user looks for.
function titleOf({ Kind, ID, Name, Sources, MoreSources = 0 }, source) {
  if (Kind === "invitation") return `${Name} (${ID.slice(0, 8)})`;
  if (Kind !== INTENTIONS) return Name || ID;
  if (!Sources) return `sources not known → ${Name}`;
  const shown = Sources.toSorted((a, b) => (b === source) - (a === source)).slice(0, SHOWN_SOURCES);
  const more = Sources.length - shown.length + MoreSources;
  if (!shown.length) return more ? `${plural(more, "source")} → ${Name}` : Name;
  return `${shown.join(", ")}${more ? ` and ${more.toLocaleString("en")} more` : ""} → ${Name}`;
}

export function Change({ dc, change, source, isOpen, onToggle }) {
  const { Index, Time, Action, SourceAction = Action, Kind, Author: author } = change;
  if (!(Action in ACTIONS)) return html`<${Interruption} change=${change} />`;
  return html`<li><button class="row key-change object-change" aria-expanded=${isOpen} onClick=${onToggle}>
      <span>${ACTIONS[SourceAction]}</span><span><strong>${titleOf(change, source)}</strong> <span class="tag">${Kind}</span></span>
      <${Author} author=${author} /><span class="soft"><${Ago} time=${Time} /> · index ${Index}</span></button>
    ${isOpen && html`<${Details} dc=${dc} change=${change} source=${source} />`}</li>`;
}
