// The command that takes a change back, or the reason why there is none.
import { html } from "../../vendor/preact-htm.js";
import { Command } from "../../copy.js";
import { useLive } from "../../data/live.js";
import { usePermissions } from "../../data/permission_checks.js";
import { Loaded, plural } from "../../parts.js";
import { useParts } from "../keys/use_parts.js";
import { Author } from "./author.js";
import { objectChangesAddress } from "./links.js";
import { checkUndo, findOriginal } from "./undo_checks.js";

const CHECKED_KEYS_MAX = 64; // whose permissions one request can ask for

// What else the command takes back.
function extentOf({ Kind, Sources, MoreSources = 0 }, { objects, hasMore }) {
  const intentions = (Sources?.length ?? 0) + MoreSources;
  if (intentions > 1) return `This write has changed ${plural(intentions, "intention")}. To take all of them back:`;
  if (objects.length > 1 || hasMore)
    return `This write has changed ${hasMore ? "over " : ""}${plural(objects.length, "key")}. To take all of them back:`;
  return `This write has changed only this ${Kind === "key" ? "key" : Sources ? "intention" : "object"}. To take it back:`;
}

function Offer({ dc, change, write }) {
  // Each datacenter has its own indexes, and the user's command may ask an agent of another one.
  const isOnlyOne = useLive("/v1/catalog/datacenters", { inSidebar: true }).data?.length === 1;
  const keys = change.Kind === "key" ? write.objects.slice(0, CHECKED_KEYS_MAX) : [];
  const { missing } = usePermissions(
    dc,
    keys.map(({ Name }) => ["key", "write", Name]),
  );
  if (missing) return html`<p class="soft below">You cannot undo this change. ${missing}</p>`;
  return html`<p class="soft below">${extentOf(change, write)}</p>
    <${Command} text=${`txconsul undo ${isOnlyOne ? "" : `-datacenter=${dc} `}${change.Index}`} />`;
}

function OwnUndo({ dc, change }) {
  const result = useParts("", (_, signal) => checkUndo(dc, change, signal));
  const show = ([write]) =>
    write.reason
      ? html`<p class="soft below">This change cannot be undone: ${write.reason}.</p>`
      : html`<${Offer} dc=${dc} change=${change} write=${write} />`;
  return html`<${Loaded} of=${result} what="The way to undo it">${show}<//>`;
}

// Replication would make its change again, so it is undone at its source.
function ReplicatedUndo({ dc, change }) {
  const result = useParts("", (_, signal) => findOriginal(dc, change, signal));
  const show = ([{ dc: source, object, original }]) => {
    if (!source) return html`<p class="soft below">Replication has made this change. Undo it at its source.</p>`;
    const link = html`<a href=${objectChangesAddress(source, object)}>its history in ${source}</a>`;
    if (!original || original.Author.Type === "replication")
      return html`<p class="soft below">Replication has made this change. To undo it, find it in ${link}.</p>`;
    return html`<p class="soft below">Replication has copied this change from ${link}, where it has the index${" "}
        ${original.Index}. By <${Author} author=${original.Author} />.</p>
      <${OwnUndo} dc=${source} change=${original} />`;
  };
  return html`<${Loaded} of=${result} what="The way to undo it">${show}<//>`;
}

// change: with its contents.
export const Undo = ({ dc, change }) =>
  html`<${change.Author.Type === "replication" ? ReplicatedUndo : OwnUndo} dc=${dc} change=${change} />`;
