// One key: create, edit, copy or rename, delete. A newer value is never overwritten.
import { html, useEffect, useState } from "../vendor/preact-htm.js";
import { bytesOf, url, write } from "../api.js";
import { attempt, askToConfirm, notify } from "../dialog.js";
import { Restored, useFields } from "../draft.js";
import { LANGUAGES, languageOf, problemOf } from "../languages.js";
import { useLive } from "../live.js";
import { Heading, Loaded, Nothing } from "../parts.js";
import { Missing, usePermissions } from "../permission_checks.js";
import { address, go, keyAddress } from "../router.js";
import { copyTo } from "./copy_keys.js";
import { parentOf, trailOf } from "./folder.js";
import { endSession } from "./sessions.js";

// The text of a value, or null if it is no text.
function textOf(value) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytesOf(value));
  } catch {
    return null;
  }
}

// A text field has LF only: give a text the line ends of the value that it came from.
const withLineEndsOf = (before, text) => (before.includes("\r\n") ? text.replaceAll("\n", "\r\n") : text);

// name: of the key, which tells the language of a new text.
function Value({ name, text, onChange, readonly }) {
  const [chosen, choose] = useState("");
  const [problem, setProblem] = useState("");
  const language = chosen || languageOf(name, text);
  useEffect(() => {
    let current = true;
    problemOf(language, text).then((error) => current && setProblem(error));
    return () => {
      current = false;
    };
  }, [language, text]);
  return html`<label class="field">Value
      <textarea spellcheck=${false} readonly=${readonly} rows=${Math.min(24, Math.max(8, text.split("\n").length + 1))}
        value=${text}
        onInput=${(event) => onChange(event.target.value)}></textarea></label>
    <div class="checked"><select aria-label="Language" value=${language}
      onChange=${(event) => choose(event.target.value)}>
        ${LANGUAGES.map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select>
      <span class=${problem ? "problem" : "soft"} role="status">${
        language === "text" || !text ? "" : problem || "valid"
      }</span></div>`;
}

function Create({ dc, folder }) {
  const draft = useFields(`${dc} new key in ${folder}`, { name: "", text: "" });
  const { name, text } = draft.fields;
  const key = folder + name;
  const may = usePermissions(dc, [["key", "write", key]]);
  const create = async (event) => {
    event.preventDefault();
    await attempt(async () => {
      // A name that ends with a slash makes a folder, as in Consul's UI.
      const isFolder = name.endsWith("/");
      if (!(await write("PUT", url`/v1/kv/${key}?dc=${dc}&cas=0`, isFolder ? "" : text))) {
        notify(`${key} exists already. It was not changed.`, "critical");
        return;
      }
      draft.done();
      notify(`Created ${key}`);
      go(keyAddress(dc, isFolder ? key : folder));
    });
  };
  return html`<${Heading} title="New key" trail=${trailOf(dc, `${folder}new`)} />
    <form class="card" onSubmit=${create}><${Restored} draft=${draft} />
      <label class="field">Name${folder && html` <span class="soft">in ${folder}</span>`}
        <input name="key" required autofocus value=${name}
          onInput=${(event) => draft.set({ name: event.target.value })} /></label>
      <p class="soft">Slashes make folders. A name that ends with a slash is an empty folder.</p>
      ${
        !name.endsWith("/") &&
        html`<${Value} name=${key} text=${text}
        onChange=${(typed) => draft.set({ text: typed })} />`
      }
      <${Missing} permission=${may} />
      <div class="actions"><a class="button" href=${keyAddress(dc, folder)} onClick=${draft.done}>Cancel</a>
        <button class="main" disabled=${!may.all}>Create</button></div></form>`;
}

function Lock({ dc, session }) {
  const holder = useLive(url`/v1/session/info/${session}?dc=${dc}`).data?.[0];
  const may = usePermissions(dc, holder ? [["session", "write", holder.Node]] : []);
  return html`<div class="note warning"><span>Locked by the session <strong>${holder?.Name || session}</strong>
      ${holder && html` of <a href=${address(dc, "nodes", holder.Node, "lock-sessions")}>${holder.Node}</a>`}</span>
    ${
      holder &&
      html`<button disabled=${!may.all}
      onClick=${() => endSession(dc, holder)}>End the session</button>`
    }<${Missing} permission=${may} /></div>`;
}

function Editor({ dc, entry }) {
  // The draft keeps the version that it was made from, so that a newer one is noticed after a reload too.
  const draft = useFields(`${dc} key ${entry.Key}`, { base: entry });
  const { base } = draft.fields;
  const newer = entry.Value !== base.Value;
  const from = newer ? base : entry; // where only the lock or the flags have changed, the newest ones count
  const stored = textOf(from.Value);
  const text = draft.fields.text ?? stored;
  const may = usePermissions(dc, [["key", "write", entry.Key]]);
  const type = (typed) => {
    const next = withLineEndsOf(stored, typed);
    if (next === stored) draft.done();
    else draft.set({ text: next, base: from });
  };
  const save = (event) => {
    event.preventDefault();
    return attempt(async () => {
      const version = url`&cas=${from.ModifyIndex}&flags=${from.Flags}`;
      if (!(await write("PUT", url`/v1/kv/${entry.Key}?dc=${dc}` + version, text))) {
        notify("Not saved: the key has a newer value.", "critical");
        return;
      }
      draft.done();
      notify(`Saved ${entry.Key}`);
      go(keyAddress(dc, parentOf(entry.Key)));
    });
  };
  const remove = async () => {
    if (!(await askToConfirm(`Delete ${entry.Key}?`, "This cannot be undone.", "Delete"))) return;
    await attempt(async () => {
      if (!(await write("DELETE", url`/v1/kv/${entry.Key}?dc=${dc}&cas=${entry.ModifyIndex}`))) {
        notify("Not deleted: the key was changed in the meantime.", "critical");
        return;
      }
      draft.done();
      notify(`Deleted ${entry.Key}`);
      go(keyAddress(dc, parentOf(entry.Key)));
    });
  };
  return html`${entry.Session && html`<${Lock} dc=${dc} session=${entry.Session} />`}
    ${
      newer &&
      html`<div class="note warning" role="alert">
      <span>The key has a newer value. Yours cannot be saved over it.</span>
      <button onClick=${draft.done}>Discard mine, show the newer</button>
      <button onClick=${() => draft.set({ base: entry })}>I have seen it, keep mine</button></div>
      <pre class="card output">${textOf(entry.Value) ?? "no text"}</pre>`
    }
    <form class="card" onSubmit=${save}>
      <${Restored} draft=${draft} />
      ${
        stored === null
          ? html`<p>${bytesOf(from.Value).length} bytes that are not text. They can be copied, renamed and deleted here, not edited.</p>`
          : html`<${Value} name=${entry.Key} text=${text} readonly=${!may.all} onChange=${type} />`
      }
      <${Missing} permission=${may} />
      <div class="actions"><button type="button" class="quiet danger" disabled=${!may.all}
        onClick=${remove}>Delete</button>
        <button type="button" class="quiet" onClick=${() => copyTo(dc, entry.Key, false)}>Copy…</button>
        <button type="button" class="quiet" disabled=${!may.all}
          onClick=${() => copyTo(dc, entry.Key, true)}>Rename…</button>
          <i class="space"></i>
        <a class="button" href=${keyAddress(dc, parentOf(entry.Key))}>Back</a>
        ${stored !== null && html`<button class="main" disabled=${!may.all || text === stored}>Save</button>`}</div>
          </form>`;
}

export function Key({ dc, name, folder = "" }) {
  const result = useLive(name && url`/v1/kv/${name}?dc=${dc}`);
  if (!name) return html`<${Create} dc=${dc} folder=${folder} />`;
  return html`<${Heading} title=${name.slice(parentOf(name).length)} trail=${trailOf(dc, name)} />
    <${Loaded} of=${result} what="The key">${(entries) =>
      entries?.[0]
        ? html`<${Editor} dc=${dc} entry=${entries[0]} />`
        : html`<${Nothing} result=${result} title="There is no such key">It may have been deleted. <a
        href=${keyAddress(dc, parentOf(name))}>See the folder</a><//>`}<//>`;
}
