// One row of the history. Opened, it has its differences and the command that takes it back.
import { html, useState } from "../../vendor/preact-htm.js";
import { Command } from "../../copy.js";
import { url } from "../../data/api.js";
import { readEvenIfStale, useLive } from "../../data/live.js";
import { Loaded } from "../../parts.js";
import { address, keyAddress } from "../../router.js";
import { entryWithMarkOf, withoutMark } from "../../sets/marks.js";
import { Diff } from "../../text/diff.js";
import { Ago, dateAndTime, dateOf } from "../../time.js";
import { comparable } from "../keys/key_parts.js";
import { useParts } from "../keys/use_parts.js";
import { Author } from "./author.js";
import { changesAddress } from "./links.js";

const ACTIONS = { create: "Created", update: "Changed", delete: "Deleted" };
const OMITTED = {
  denied: "Only a token that may write this object gets its differences.",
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

export const identityOf = ({ Index, Time, Kind, ID }) => JSON.stringify([Index, Time, Kind, ID]);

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
  const changed = (field, none) => {
    const [old, now] = [before, after].map((key) => key?.[field] || none);
    return old !== now && html`<p class="soft below">${field}: ${old} → ${now}</p>`;
  };
  return html`<${Diff} ...${comparable(before?.Value, after?.Value)} label="Value before → after" />
    ${changed("Flags", "0")}${changed("Session", "none")}`;
}

function Differences({ change: { Kind, Before, After, Omitted } }) {
  if (Omitted) return html`<p class="soft below">${OMITTED[Omitted] || "The differences are not known."}</p>`;
  if (Kind === "key") return html`<${KeyDifferences} before=${Before} after=${After} />`;
  const [before, after] = [Before, After].map(textOf);
  return html`<${Diff} before=${before} after=${after} label="Before → after" />
    ${/<hidden(, new)?>/.test(before + after) && html`<p class="soft below">The history keeps no credentials. They are shown as ${"<hidden>"}, or as ${"<hidden, new>"} where they have changed.</p>`}`;
}

// Each datacenter has its own indexes, and the user's command may ask an agent of another one.
function Undo({ dc, index }) {
  const isOnlyOne = useLive("/v1/catalog/datacenters", { inSidebar: true }).data?.length === 1;
  return html`<p class="soft below">To take back all that this write has changed, if that is still possible:</p>
    <${Command} text=${`txconsul undo ${isOnlyOne ? "" : `-datacenter=${dc} `}${index}`} />`;
}

function Details({ dc, change }) {
  const { Index, Time, Kind, ID, Name, Author: author } = change;
  const name = Kind === "key" ? ID : encodeURIComponent(ID); // a key's ID is encoded already
  const path = `${url`/v1/txconsul/history?dc=${dc}&kind=${Kind}&after=${Index - 1}&before=${Index + 1}`}&name=${name}`;
  const result = useParts(path, (_, signal) => readEvenIfStale(`${path}&content=true`, { signal }));
  const content = ([{ Changes }]) => {
    const whole = Changes.find((one) => identityOf(one) === identityOf(change));
    if (!whole) return html`<p class="soft below">The server that has responded does not have this change.</p>`;
    const isLost = whole.Omitted && whole.Omitted !== "denied";
    return html`<${Differences} change=${whole} />${!isLost && html`<${Undo} dc=${dc} index=${Index} />`}`;
  };
  return html`<div class="key-version"><${Loaded} of=${result} what="The change">${content}<//>
    <p class="soft change-links"><span>${dateOf(Time) && dateAndTime(dateOf(Time))}</span>
      <a href=${pageOf(dc, change)}>Its page</a>
      <a href=${changesAddress(dc, { kind: Kind, name: Kind === "key" ? Name : ID })}>All its changes</a>
      ${author.AccessorID && html`<a href=${changesAddress(dc, { by: author.AccessorID })}>All by this token</a>`}</p></div>`;
}

// A gap or a restore.
function Interruption({ change: { Index, Time, Action, Kind, Name, Author: author } }) {
  const text =
    Action === "gap"
      ? html`<strong>Gap.</strong> Changes${Kind !== "cluster" && ` of the kind ${Kind}`} up to here may be missing: ${Name}.`
      : html`<strong>Restored</strong> the ${Name}, which took back all changes after it. By <${Author} author=${author} />.`;
  return html`<li class="interruption warning"><span>${text}</span>
    <span class="soft"><${Ago} time=${Time} /> · index ${Index}</span></li>`;
}

export function Change({ dc, change, isOpen }) {
  const [open, setOpen] = useState(isOpen);
  const { Index, Time, Action, Kind, ID, Name, Author: author } = change;
  if (!(Action in ACTIONS)) return html`<${Interruption} change=${change} />`;
  return html`<li><button class="row key-change object-change" aria-expanded=${open} onClick=${() => setOpen(!open)}>
      <span>${ACTIONS[Action]}</span><span><strong>${Name || ID}</strong> <span class="tag">${Kind}</span></span>
      <${Author} author=${author} /><span class="soft"><${Ago} time=${Time} /> · index ${Index}</span></button>
    ${open && html`<${Details} dc=${dc} change=${change} />`}</li>`;
}
