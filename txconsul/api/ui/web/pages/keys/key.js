// The page of one key: its lock, its value or its history, and what can be done with it.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url, write } from "../../data/api.js";
import { askToConfirm, notify } from "../../dialog.js";
import { useFields } from "../../draft.js";
import { useLive } from "../../data/live.js";
import { Heading, Loaded, Nothing, Tabs, size } from "../../parts.js";
import { address, go, keyAddress, useRoute } from "../../router.js";
import { Managed, warningForSet } from "../../sets/managed.js";
import { CopyAndRename } from "./copy_keys.js";
import { Editor } from "./key_editor.js";
import { History } from "./key_history.js";
import { EXPIRY_POLL_SECONDS, Expiry, historyAddress, parentOf, sizeOf, trailOf } from "./key_parts.js";
import { endSession } from "../catalog/sessions.js";

function Lock({ dc, session }) {
  const holder = useLive(url`/v1/session/info/${session}?dc=${dc}`).data?.[0];
  return html`<div class="note warning"><span>Locked by the session <strong>${holder?.Name || session}</strong>
      ${holder && html` of <a href=${address(dc, "nodes", holder.Node, "lock-sessions")}>${holder.Node}</a>`}</span>
    ${
      holder &&
      html`<${Action} dc=${dc} needs=${[["session", "write", holder.Node]]}
        run=${() => endSession(dc, holder)}>End the session<//>`
    }</div>`;
}

// When a key expires: milliseconds, 0 for never, null if it is not known, undefined while it is read.
// A renewal wakes no blocking query, so it is polled.
function useExpiry(dc, entry) {
  const path = entry && url`/v1/txconsul/kv/folder?dc=${dc}&prefix=${entry.Key}&limit=1`;
  const { data, error } = useLive(path, { polls: true, every: EXPIRY_POLL_SECONDS });
  if (error || data === null) return null;
  return data && (data.Keys[0]?.Key === entry.Key ? data.Keys[0].ExpiresAt || 0 : undefined);
}

const Summary = ({ entry, expires }) => html`${size(sizeOf(entry.Value))} · index ${entry.ModifyIndex}
  ${entry.Flags !== "0" && ` · flags ${entry.Flags}`}
  ${expires > 0 && html` · <strong><${Expiry} time=${expires} /></strong>`}
  ${expires === null && " · expiry not known"}`;

// Only the version that was shown before the question is deleted.
async function remove(dc, entry, draft) {
  const losses = [
    entry.Session && "A session holds its lock.",
    draft.fields.text !== undefined && "Your changes are lost.",
    await warningForSet(dc, "key", entry),
  ];
  const text = ["It can be restored only where the servers keep a history.", ...losses].filter(Boolean).join(" ");
  if (!(await askToConfirm(`Delete ${entry.Key}?`, text, "Delete"))) return;
  if (!(await write("DELETE", url`/v1/kv/${entry.Key}?dc=${dc}&cas=${entry.ModifyIndex}`))) {
    return notify("Not deleted: the key was changed meanwhile.", "warning");
  }
  draft.done();
  notify(`Deleted ${entry.Key}`);
  go(keyAddress(dc, parentOf(entry.Key)));
}

function Actions({ dc, entry, draft }) {
  const needs = [["key", "write", entry.Key]];
  return html`<${Action} dc=${dc} needs=${needs} kind="danger" run=${() => remove(dc, entry, draft)}>Delete<//>
    <${CopyAndRename} dc=${dc} from=${entry.Key} needs=${needs}
      unavailable=${draft.fields.text !== undefined && "Save or discard your changes first."}
      notRenamed=${entry.Session && "A locked key cannot be renamed: the holder of the lock knows only this name."} />`;
}

export function Key({ dc, name }) {
  const result = useLive(url`/v1/kv/${name}?dc=${dc}`, { inForm: true });
  const entry = result.data?.[0] || null;
  // The draft keeps the version that it was made from, so that a newer one is noticed after a reload too.
  const draft = useFields(`${dc} key ${name}`, { base: entry });
  const expires = useExpiry(dc, entry);
  const tab = useRoute().query.tab === "history" ? "history" : "value";
  const tabs = [
    ["value", keyAddress(dc, name, "edit"), "Current value"],
    ["history", historyAddress(dc, name), "History"],
  ];
  const content = () => {
    if (tab === "history") return html`<${History} dc=${dc} name=${name} entry=${entry} expires=${expires} />`;
    if (draft.fields.base) return html`<${Editor} dc=${dc} entry=${entry} expires=${expires} draft=${draft} />`;
    return html`<${Nothing} result=${result} title="There is no such key">It may have been deleted. ${" "}
      <a href=${historyAddress(dc, name)}>See its history</a> or <a href=${keyAddress(dc, parentOf(name))}>its folder</a>.<//>`;
  };
  const note = entry
    ? html`<${Summary} entry=${entry} expires=${expires} />`
    : result.data === null && "does not exist";
  return html`<${Heading} title=${name.slice(parentOf(name).length)} trail=${trailOf(dc, name)} note=${note}>
      ${entry && html`<${Actions} dc=${dc} entry=${entry} draft=${draft} />`}<//>
    <${Managed} dc=${dc} kind="key" object=${{ Key: name }} />
    ${entry?.Session && html`<${Lock} dc=${dc} session=${entry.Session} />`}
    <${Tabs} tabs=${tabs} at=${tab} />
    <${Loaded} of=${result} what="The key">${content}<//>`;
}
