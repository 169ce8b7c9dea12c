// The value of a key, and how it is saved. A newer value is never overwritten unseen, and no typing is lost.
import { html, useMemo } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { bytesOf } from "../../data/api.js";
import { asTyped, withLineEnds } from "../../text/compare.js";
import { ConflictNote, DeletedNote } from "../../conflict.js";
import { notify } from "../../dialog.js";
import { Diff, reviewThenSave } from "../../text/diff.js";
import { Restored } from "../../draft.js";
import { languageOf, problemOf } from "../../text/languages.js";
import { size } from "../../parts.js";
import { Missing, usePermissions } from "../../data/permission_checks.js";
import { go, keyAddress } from "../../router.js";
import { warningForSet } from "../../sets/managed.js";
import { Value, comparable, hexOf, parentOf, sizeOf } from "./key_parts.js";
import { putKey, textOf } from "./key_requests.js";

const BYTES_SHOWN = 256; // of a value that is no text

function Binary({ value }) {
  const total = sizeOf(value);
  return html`<div class="card"><p class="key-binary">${size(total)} that are not text. They can be copied, renamed and
    deleted here, not edited.</p>
    <pre class="output key-bytes" tabindex="0">${hexOf(bytesOf(value).subarray(0, BYTES_SHOWN))}${total > BYTES_SHOWN && "…"}</pre></div>`;
}

function Conflict({ base, entry, draft }) {
  const texts = useMemo(() => comparable(base.Value, entry.Value), [base.Value, entry.Value]);
  const isText = useMemo(() => textOf(entry.Value) !== null, [entry.Value]);
  const keep = () => draft.set({ base: entry });
  return html`<${ConflictNote} title="The key has a newer value" onKeep=${isText && keep} onDiscard=${draft.done}>
    <${Diff} ...${texts} label="Their change" /><//>`;
}

const Gone = ({ draft }) => html`<${DeletedNote} onDiscard=${draft.done}>
  The key was deleted or has expired. Your text is still here; to save it creates the key again.<//>`;

// A sentence if a text is not valid in the language that it seems to have.
async function syntaxWarning(name, text) {
  const language = languageOf(name, text);
  const problem = text && (await problemOf(language, text));
  return problem ? `This is not valid ${language.toUpperCase()}: ${problem}. ` : "";
}

// What a save does to the parts of a key that the form does not have.
export function keptOf(entry, expires) {
  const kept = [expires && "its time of expiry", entry.Session && "its lock"].filter(Boolean);
  return kept.length ? `It keeps ${kept.join(" and ")}.` : "";
}

// entry: null if the key is gone. draft: has the typed text, and as "base" the entry that it was made from.
export function Editor({ dc, entry, expires, draft }) {
  const { base } = draft.fields;
  const newer = entry && entry.Value !== base.Value;
  const from = entry && !newer ? entry : base; // where only the lock or the flags have changed, the newest ones count
  const stored = useMemo(() => textOf(from.Value), [from.Value]);
  const unchanged = useMemo(() => asTyped(stored || ""), [stored]);
  const may = usePermissions(dc, [["key", "write", from.Key]]);
  if (stored === null) return html`<${Binary} value=${from.Value} />`;

  const text = draft.fields.text ?? unchanged;
  const type = (typed) => (typed === unchanged && entry ? draft.done() : draft.set({ text: typed, base: from }));
  const save = async (value) => {
    const saved = await (entry ? putKey(dc, from, value, from.Key) : putKey(dc, { ...from, ModifyIndex: 0 }, value));
    if (saved) return true;
    notify("Not saved: the key was changed meanwhile.", "warning");
    scrollTo(0, 0); // to the other change
    return false;
  };
  const review = async () => {
    const after = withLineEnds(stored, text);
    const question = entry
      ? { title: `Save ${from.Key}?`, text: keptOf(entry, expires), before: stored }
      : { title: `Create ${from.Key} again?`, text: "It will not expire, and has no lock.", before: "" };
    const notes = `${await syntaxWarning(from.Key, text)}${question.text} ${await warningForSet(dc, "key", from)}`;
    if (!(await reviewThenSave({ ...question, text: notes.trim(), after, save: () => save(after) }))) return;
    draft.done();
    notify(`Saved ${from.Key}`);
    go(keyAddress(dc, parentOf(from.Key)));
  };
  const unavailable =
    may.missing ||
    (newer && "Look at the newer value first.") ||
    (entry && text === unchanged && "Nothing was changed.");
  return html`${newer && html`<${Conflict} base=${base} entry=${entry} draft=${draft} />`}
    ${!entry && html`<${Gone} draft=${draft} />`}
    <div class="card"><${Restored} draft=${draft} />
      <${Value} name=${from.Key} text=${text} readonly=${!may.all} onChange=${type} />
      <${Missing} permission=${may} />
      <div class="actions"><a class="button" href=${keyAddress(dc, parentOf(from.Key))}>Back</a>
        <${Action} dc=${dc} kind="main" unavailable=${unavailable} run=${review}>Save…<//></div></div>`;
}
