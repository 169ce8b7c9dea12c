// Create, edit and delete one config entry.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { ConflictNote } from "../../conflict.js";
import { askToConfirm, notify } from "../../dialog.js";
import { Diff, reviewThenSave } from "../../text/diff.js";
import { Restored, secretTexts, useFields } from "../../draft.js";
import { useLive } from "../../data/live.js";
import { Editor, isJSON, useValidation } from "./entry_editor.js";
import { KINDS, RESOURCES, nameOfEntry, permissionsToWrite } from "./entry_kinds.js";
import { Conflict, changeEntry, entryPath, readEntry, textOf, validate, validateDeletion } from "./entry_requests.js";
import { parseExactly } from "./exact_json.js";
import { converted, hasLegacy } from "./intention_requests.js";
import { rehearseEntry } from "./rehearsal.js";
import { Empty, Heading, Loaded } from "../../parts.js";
import { Missing, useAnyWrite, usePermissions } from "../../data/permission_checks.js";
import { address, go, setQuery, useRoute } from "../../router.js";
import { Select } from "../../select.js";
import { Managed, warningForSet } from "../../sets/managed.js";
import { entryWithMarkOf } from "../../sets/marks.js";
import { HistoryLink } from "../history/links.js";
import { loadStyles } from "../../styles.js";

await loadStyles("mesh");

const HIDDEN = "(hidden: the stored key stays)";
const CONVERTS =
  "These intentions were made with the legacy API. They lose their IDs, so tools can no longer change them by ID." +
  " Of their metadata, only the entry's Meta stays. To keep both, change each intention on its own page.";
const CHAIN_KINDS = ["service-router", "service-splitter", "service-resolver"];

const keyOf = (entry) => entry?.Kind === "inline-certificate" && entry.PrivateKey;
function shownText(marked, words = HIDDEN) {
  const entry = entryWithMarkOf(null, marked);
  if (hasLegacy(entry)) return textOf(converted(entry));
  return textOf(keyOf(entry) ? { ...entry, PrivateKey: words } : entry);
}
const withKey = (text, entry) =>
  keyOf(entry) ? text.replace(`"${HIDDEN}"`, () => JSON.stringify(keyOf(entry))) : text;
const identityOf = (entry) => `${entry.Kind} ${nameOfEntry(entry).toLowerCase()}`;
const exampleOf = (kind) => textOf({ Kind: kind, ...KINDS.get(kind).example });
const callersOf = async (dc, kind, entry) => kind === "service-intentions" && (await rehearseEntry(dc, entry)).details;

// Show what would change, and write it if the user agrees. Resolves to the entry, or to null if the user cancels.
// seen: {identity, text}, the entry that the user has seen; any other must not exist. Throws a Conflict.
async function reviewAndWrite(dc, text, seen) {
  if (isJSON(text)) parseExactly(text);
  const { entry, primary } = await validate(dc, text);
  const [kind, name] = [entry.Kind, nameOfEntry(entry)];
  const isSame = identityOf(entry) === seen.identity;
  const stored = await readEntry(primary, kind, name);
  if (shownText(stored) !== (isSame ? seen.text : "")) throw new Conflict(stored);
  let conflict = null;
  const change = (now) => {
    if (textOf(now) !== textOf(stored)) throw new Conflict(now);
    const marked = entryWithMarkOf(stored, entry); // the form does not show the mark, and a copy gets none
    return isJSON(text) && marked === entry ? text : textOf(marked);
  };
  const save = () =>
    changeEntry(primary, kind, name, change).catch((error) => {
      if (!(error instanceof Conflict)) throw error;
      conflict = error;
      return false;
    });
  const notes = [
    !isSame && seen.text && "The kind or the name differs: this is a new entry, and the one that you opened stays.",
    hasLegacy(stored) && CONVERTS,
    await warningForSet(dc, kind, stored || { Name: name }),
    primary !== dc && `It is written in the primary datacenter, ${primary}, and copied to the others.`,
  ];
  const saved = await reviewThenSave({
    title: `${stored ? "Change" : "Create"} ${kind} ${name}?`,
    text: notes.filter(Boolean).join(" "),
    details: await callersOf(dc, kind, entry),
    before: hasLegacy(stored) ? textOf(stored) : shownText(stored),
    after: shownText(entry, keyOf(entry) === keyOf(stored) ? HIDDEN : "(hidden: a new key)"),
    label: "As it will be stored",
    action: stored ? "Save" : "Create",
    save,
  });
  if (conflict) throw conflict;
  return saved ? entry : null;
}

async function deleteEntry(dc, entry, seenText) {
  const [kind, name] = [entry.Kind, nameOfEntry(entry)];
  const { primary } = await validateDeletion(dc, kind, entry.Name);
  const users = KINDS.get(kind)?.resource === "operator" ? "The servers" : "Proxies and gateways";
  const jwt = kind === "service-intentions" && seenText.includes('"JWT": {') ? "Its JWT requirements end too. " : "";
  const callers = await callersOf(dc, kind, { Name: entry.Name });
  const text = `${jwt}${users} in all datacenters follow at once. ${await warningForSet(dc, kind, entry)}`;
  if (!(await askToConfirm(`Delete ${kind} ${name}?`, text, "Delete", callers))) return false;
  await changeEntry(primary, kind, name, (now) => {
    if (now && shownText(now) !== seenText) throw new Conflict(now);
    return null;
  });
  return true;
}

// The typed text, and as "seen" the entry that it is based on. A private key is not put into the browser's storage.
function useDraft(name, start) {
  const draft = useFields(name, start);
  const secret = secretTexts.get(name);
  return {
    ...draft,
    fields: { ...draft.fields, ...(secret && { text: secret }) },
    type(text) {
      const hasKey = text.includes("PRIVATE KEY");
      secretTexts.set(name, hasKey && text);
      draft.set({ seen: draft.fields.seen, ...(!hasKey && { text }) });
    },
    done() {
      secretTexts.delete(name);
      draft.done();
    },
  };
}

function Conflicting({ draft, theirs, onKeep, onDiscard }) {
  const { seen, text } = draft.fields;
  const isNew = theirs.identity !== seen.identity || !seen.text;
  const title = isNew ? "This entry exists already" : `Somebody has ${theirs.text ? "changed" : "deleted"} this entry`;
  const [before, after, label] = isNew
    ? [theirs.text, text, "Stored → yours"]
    : [seen.text, theirs.text, "Their change"];
  return html`<${ConflictNote} title=${title} onKeep=${onKeep} onDiscard=${onDiscard}>
    ${theirs.text && html`<${Diff} before=${before} after=${after} label=${label} />`}<//>`;
}

// stored: the entry now, or null. name: undefined for a new one.
function Form({ dc, kind, name, stored }) {
  const now = { identity: name === undefined ? "" : identityOf({ Kind: kind, Name: name }), text: shownText(stored) };
  const start = { text: name === undefined ? exampleOf(kind) : now.text, seen: now };
  const draft = useDraft(`${dc} config ${kind} ${name ?? ""}`, start);
  const { text, seen } = draft.fields;
  const [saving, setSaving] = useState(false);
  const [refusal, setRefusal] = useState(null); // {theirs}, until the page follows the change itself
  const theirs =
    refusal?.stored === stored ? refusal.theirs : now.identity && now.identity === seen.identity ? now : seen;
  const conflicts = !saving && (theirs.text !== seen.text || theirs.identity !== seen.identity);
  const needs = name === undefined ? [] : permissionsToWrite(kind, name);
  const [named, unnamed] = [usePermissions(dc, needs), useAnyWrite(dc, name === undefined ? RESOURCES : [])];
  const may = name === undefined ? unnamed : named;
  const readOnly = KINDS.get(kind)?.resource === "" && "Only the servers write entries of this kind.";
  const unchanged = text === now.text && "Nothing is changed.";
  const validation = useValidation(dc, unchanged || readOnly ? null : withKey(text, stored));
  const perform = async (change, message) => {
    setSaving(true);
    try {
      if (!(await change())) return;
      draft.done();
      notify(message);
      go(address(dc, "config"));
    } catch (error) {
      if (!(error instanceof Conflict)) throw error;
      const identity = error.theirs ? identityOf(error.theirs) : seen.identity;
      draft.type(text);
      setRefusal({ theirs: { identity, text: shownText(error.theirs) }, stored });
    } finally {
      setSaving(false);
    }
  };
  const settle = (decide) => () => {
    if (theirs.identity !== now.identity) setRefusal(null);
    decide();
  };
  const type = (next) => settle(() => draft.type(next))();
  if (name !== undefined && !stored && !text)
    return html`<${Empty} title="There is no such entry">It may have been deleted.<//>`;
  // A hidden key stays as it is now, also if the page has not followed its change.
  const latest = async () => keyOf(stored) && (await readEntry(dc, kind, name));
  const review = async () => reviewAndWrite(dc, withKey(text, (await latest()) || stored), seen);
  const save = () => perform(review, "The entry is saved.");
  const remove = () => perform(() => deleteEntry(dc, stored, seen.text), "The entry is deleted.");
  const undecided = conflicts && "Decide first about the other change.";
  const obstacle = readOnly || may.missing || undecided || unchanged || (validation.certain && validation.problem);
  const conflict = html`<${Conflicting} draft=${draft} theirs=${theirs} onKeep=${settle(() => draft.set({ seen: theirs }))}
    onDiscard=${settle(draft.done)} />`;
  const deleteButton = html`<${Action} dc=${dc} needs=${needs} unavailable=${readOnly || undecided} kind="quiet danger"
    run=${remove}>Delete<//>`;
  return html`<div class="card entry-form">${conflicts ? conflict : html`<${Restored} draft=${draft} />`}
    <${Editor} text=${text} validation=${validation} readOnly=${Boolean(readOnly) || !may.all} onChange=${type}
      idle=${readOnly || (unchanged && "JSON or HCL, as for txconsul config write.")}><${Missing} permission=${may} />
    <div class="actions">${stored && deleteButton}<i class="space"></i>
      <a class="button" href=${address(dc, "config")} onClick=${draft.done}>Cancel</a>
      <${Action} dc=${dc} needs=${needs} kind="main" run=${save} unavailable=${obstacle}>Save…<//></div><//></div>`;
}

// Like useLive, with exact numbers.
function useEntry(dc, kind, name) {
  const live = useLive(entryPath(dc, kind, name), { inForm: true });
  const [result, setResult] = useState({});
  useEffect(() => {
    let current = true;
    // An error does not take away a form that is in use.
    const show = (next) => current && setResult((before) => (next.error && before.data ? before : next));
    if (live.data)
      readEntry(dc, kind, name, { stale: Boolean(live.stale) }).then(
        (data) => show({ data }),
        (error) => show({ error }),
      );
    return () => {
      current = false;
    };
  }, [live.data]);
  return live.data ? result : live;
}

function Existing({ dc, kind, name, trail }) {
  const result = useEntry(dc, kind, name);
  const routing = html`<a class="button" href=${address(dc, "routing-config", name)}>Show the routing</a>`;
  const form = (stored) => html`<${Form} dc=${dc} kind=${kind} name=${name} stored=${stored} />`;
  return html`<${Heading} title=${name} note=${kind} trail=${trail}>${CHAIN_KINDS.includes(kind) && routing}
      <${HistoryLink} dc=${dc} kind=${kind} name=${kind !== "bound-api-gateway" && name} /><//>
    <${Managed} dc=${dc} kind=${kind} object=${result.data === null ? { Name: name } : result.data} />
    <p class="soft graph-note">${KINDS.get(kind)?.about}</p>
    <${Loaded} of=${result} what="The entry">${form}<//>`;
}

function New({ dc, trail }) {
  const { query } = useRoute();
  const kinds = [...KINDS.keys()].filter((kind) => KINDS.get(kind).example);
  const kind = kinds.includes(query.kind) ? query.kind : kinds[0];
  return html`<${Heading} title="New config entry" trail=${trail} />
    <div class="entry-template"><label class="field">Template
      <${Select} isField value=${kind} onChoose=${(chosen) => setQuery({ kind: chosen })}>
        ${kinds.map((name) => html`<option value=${name}>${name}</option>`)}<//></label>
      <p class="soft">${KINDS.get(kind).about}</p></div>
    <${Form} key=${kind} dc=${dc} kind=${kind} stored=${null} />`;
}

export const ConfigEntry = ({ dc, kind, name }) =>
  html`<${kind ? Existing : New} key=${`${kind} ${name}`} dc=${dc} kind=${kind} name=${name}
    trail=${[["Config entries", address(dc, "config")]]} />`;
