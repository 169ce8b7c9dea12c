// The form of a token, policy, role or binding rule.
//
// A write replaces the whole object. So saving reads the object again, and writes it by check-and-set with only the
// edited fields replaced. If another user has changed one of these, the user decides.
import { html, useEffect, useRef, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { APIError, read, send, url, write } from "../../data/api.js";
import { ConflictNote, DeletedNote } from "../../conflict.js";
import { askToConfirm, attempt, notify } from "../../dialog.js";
import { Diff, reviewThenSave } from "../../text/diff.js";
import { Restored, useFields } from "../../draft.js";
import { clearCache, tryNow } from "../../data/live.js";
import { Missing, usePermissions } from "../../data/permission_checks.js";
import { go } from "../../router.js";
import { warningForSet } from "../../sets/managed.js";
import { withMarkOf, withoutMark } from "../../sets/marks.js";
import { dateOf } from "../../time.js";
import { throwWithAdvice } from "./advice.js";
import { warningForRules } from "./explanation.js";
import { EDITED_FIELDS, agree, textOf } from "./fields.js";
import { ACL_WRITE, isMissingToken } from "./lists.js";
import { warningForOwnToken } from "./own_management.js";
import { inPlainWords } from "./rule_errors.js";

const ATTEMPTS = 3;

const pick = (object, fields) => Object.fromEntries(fields.map((field) => [field, object[field] ?? null]));

// The object as the leader has it. Global ones are written in the primary datacenter, and other datacenters lag.
async function readCurrent({ dc, what, id, isGlobal }) {
  const primary = isGlobal && (await read(url`/v1/acl/replication?dc=${dc}`)).SourceDatacenter;
  try {
    return await read(url`/v1/acl/${what}/${id}?dc=${primary || dc}&consistent`);
  } catch (error) {
    if (error.status !== 404 && !isMissingToken(error)) throw error;
    tryNow(); // the form then offers to create it again
    throw new APIError(error.status, `This ${what.replace("-", " ")} no longer exists. Nothing was changed.`);
  }
}

// Write or delete an object by check-and-set. request: gets the address. Resolves to its result, or to null if the
// object is no longer the one of readCurrent.
async function changeIfUnchanged({ dc, what, id }, current, request) {
  try {
    return await request(url`/v1/acl/${what}/${id}?dc=${dc}&cas=${current.ModifyIndex}`);
  } catch (error) {
    if (error.status !== 409) throw error;
    return null;
  }
}

// What the form goes on with if the object is deleted; see useStored. A token's secret is not among it.
function remainsOf({ id, owner }, stored) {
  const deleted = stored.deleted || { id, expires: Boolean(dateOf(stored.ExpirationTime)) };
  const fields = EDITED_FIELDS.filter((field) => stored[field]);
  return { ...pick(stored, fields), ...(owner && { AuthMethod: owner }), deleted };
}

// target: {dc, what, id, isGlobal, owner}; what is the object's path in the API, and a new one has no id.
// owner: the auth method of a binding rule.
// live: the stored object, or the defaults of a new one.
export function useEditor(target, live) {
  const { dc, what, id = "", owner = "" } = target;
  const { deleted } = live;
  // changes: the edited fields. base: their stored values when the user began to edit them.
  const draft = useFields(`${dc} ${what} ${id || deleted?.id || owner}`, { changes: {}, base: {} });
  const { changes, base } = draft.fields;
  const [newer, setNewer] = useState(null); // what saving has found, until the live object follows
  const marked = newer && newer.since === live.ModifyIndex ? newer.object : live;
  const stored = withoutMark(marked);
  const conflictsWith = (other) =>
    Object.keys(changes).filter((field) => !agree(base, other, field) && !agree(changes, other, field));

  function set(more) {
    const next = { ...changes, ...more };
    const original = { ...stored, ...base };
    const edited = Object.keys(next).filter((field) => !agree(next, original, field));
    const ifDeleted = (deleted || (id && edited.length > 0)) && remainsOf(target, stored);
    draft.set({ changes: pick(next, edited), base: pick(original, edited), ifDeleted });
  }

  // Resolves to the written object, or to null after a conflict.
  async function update() {
    for (let tried = 0; tried < ATTEMPTS; tried++) {
      const current = await readCurrent(target);
      if (conflictsWith(withoutMark(current)).length) {
        setNewer({ since: live.ModifyIndex, object: current });
        return null;
      }
      const edited = withMarkOf(current, { ...current, ...changes });
      const saved = await changeIfUnchanged(target, current, (path) => write("PUT", path, edited));
      if (saved) return saved;
    }
    throw new APIError(409, `Nothing was saved: others keep changing this ${what.replace("-", " ")}. Try again.`);
  }

  const fields = { ...stored, ...changes };
  const conflicts = conflictsWith(stored);
  return {
    ...target,
    deleted,
    draft,
    marked,
    stored,
    fields,
    set,
    update,
    create: () => write("PUT", url`/v1/acl/${what}?dc=${dc}`, { ...fields, deleted: undefined }),
    isEdited: Object.keys(changes).length > 0,
    conflict: conflicts.length > 0 && {
      before: textOf({ ...stored, ...base }),
      keepMine: () => draft.set({ base: pick(stored, Object.keys(changes)) }),
      takeTheirs: () => set({ ...pick(base, conflicts) }),
    },
  };
}

function Conflict({ editor: { conflict, stored } }) {
  return html`<${ConflictNote} title="Somebody else has changed this while you were editing" discard="Use their version"
    onKeep=${conflict.keepMine} onDiscard=${conflict.takeTheirs}>
    <${Diff} before=${conflict.before} after=${textOf(stored)} label="Their change" /><//>`;
}

const CREATED_AGAIN = {
  policy: "Tokens and roles do not get it back by themselves.",
  role: "Tokens do not get it back by themselves.",
  token: "It gets a new secret.",
};

function Deleted({ editor: { what, draft }, back }) {
  const discard = () => {
    draft.done();
    go(back);
  };
  return html`<${DeletedNote} onDiscard=${discard}>This ${what.replace("-", " ")} was deleted${what === "token" && " or has expired"}.
    ${" "}Your text is still here; to save it creates a new one. ${CREATED_AGAIN[what]}<//>`;
}

// Leave a form whose object has changed, so that no page shows its old state.
export function leave(to, note, kind) {
  clearCache();
  notify(note, kind);
  go(to);
}

// name: of the object. back: the address of its list. after: gives the address to show after a new one is saved.
// readOnly: why it cannot be changed. actions: further buttons.
export function Form({ editor, name, back, after, readOnly, actions, children }) {
  const { dc, id, draft, stored, fields, conflict } = editor;
  const may = usePermissions(dc, ACL_WRITE);
  const form = useRef();
  const isSaving = useRef(false);
  const showConflict = () => form.current?.querySelector(".conflict")?.focus();
  useEffect(() => {
    if (!form.current.contains(document.activeElement) || document.activeElement.matches("button")) showConflict();
  }, [Boolean(conflict)]);

  async function save() {
    const explain = (error) => {
      error.message = inPlainWords(error.message, fields.Rules);
      throw error;
    };
    const ofRules = await warningForRules(dc, fields.Rules);
    // The file of a policy has only its name and rules.
    const changesFile = editor.what !== "policy" || ["Name", "Rules"].some((field) => !agree(stored, fields, field));
    const ofSet = changesFile ? await warningForSet(dc, editor.what, id ? editor.marked : fields) : "";
    const warnings = `${ofRules} ${ofSet}`.trim();
    if (!id && warnings && !(await askToConfirm(`Save ${name}?`, warnings, "Save anyway"))) return;
    let saved = null;
    if (id) {
      const question = {
        title: `Save ${name}?`,
        text: `${warnings} ${await warningForOwnToken(editor, fields)}`.trim(),
        label: "Stored → yours",
        before: textOf(stored),
        after: textOf(fields),
      };
      await reviewThenSave({ ...question, save: async () => Boolean((saved = await editor.update().catch(explain))) });
    } else saved = await editor.create().catch(explain);
    if (!saved) return showConflict();
    draft.done();
    leave((!id && after?.(saved)) || back, `Saved ${name}`);
  }

  async function submit(event) {
    event.preventDefault();
    if (conflict) return showConflict();
    if (id && !editor.isEdited) return notify("Nothing has changed.");
    if (isSaving.current) return;
    isSaving.current = true;
    await attempt(() => save().catch(throwWithAdvice));
    isSaving.current = false;
  }

  const reason = readOnly || may.missing;
  return html`<form class="card access-form" ref=${form} onSubmit=${submit}>
    ${editor.deleted ? html`<${Deleted} editor=${editor} back=${back} />` : html`<${Restored} draft=${draft} />`}
    ${conflict && html`<${Conflict} editor=${editor} />`}
    <fieldset disabled=${Boolean(reason)}>${children}</fieldset>
    ${readOnly ? html`<p class="soft">${readOnly}</p>` : html`<${Missing} permission=${may} />`}
    <div class="actions">${id && actions}<i class="space"></i>
      <a class="button" href=${back} onClick=${draft.done}>${reason ? "Back" : "Cancel"}</a>
      <button class="main" disabled=${Boolean(reason)} title=${reason || null}>${id ? "Save…" : "Save"}</button></div></form>`;
}

// text: what follows from deleting the object. Only the version that was shown before the question is deleted.
export function Delete({ editor, name, back, text, unavailable }) {
  const { dc, what, draft, stored } = editor;
  const run = async () => {
    const warnings = `${await warningForOwnToken(editor, {})} ${await warningForSet(dc, what, editor.marked)}`;
    if (!(await askToConfirm(`Delete ${name}?`, `${text} ${warnings}`, "Delete"))) return;
    const current = await readCurrent(editor);
    const isAsShown = textOf(withoutMark(current)) === textOf(stored);
    const response =
      isAsShown && (await changeIfUnchanged(editor, current, (path) => send(path, { method: "DELETE" })));
    if (!response) {
      tryNow();
      return notify(`Not deleted: the ${what.replace("-", " ")} was changed meanwhile.`, "warning");
    }
    const warning = response.headers.get("X-Consul-Warning");
    draft.done();
    if (warning) leave(back, `Deleted ${name}. ${warning}`, "warning");
    else leave(back, `Deleted ${name}`);
  };
  return html`<${Action} dc=${dc} kind="quiet danger" needs=${ACL_WRITE} unavailable=${unavailable}
    run=${run}>Delete<//>`;
}

// An input for a field with a line of text. Further properties go to the input.
export const TextField = ({ editor, field, label = field, hint, ...more }) =>
  html`<label class="field">${label} ${hint && html`<span class="soft">${hint}</span>`}
    <input value=${editor.fields[field] || ""} onInput=${(event) => editor.set({ [field]: event.target.value })}
      ...${more} /></label>`;

// An input for a list of names, separated by commas. Without names, the list is null.
export function NamesInput({ names, onChange, ...more }) {
  const [typed, setTyped] = useState("");
  const split = (text) => text.split(/[\s,]+/).filter(Boolean);
  const joined = (names || []).join(", ");
  const change = ({ target: { value } }) => {
    setTyped(value);
    onChange(split(value).length ? split(value) : null);
  };
  return html`<input value=${split(typed).join(", ") === joined ? typed : joined} onInput=${change} ...${more} />`;
}
