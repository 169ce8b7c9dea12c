// The form of a new key. An existing key is never overwritten.
import { html, useState } from "../../vendor/preact-htm.js";
import { attempt, notify } from "../../dialog.js";
import { Diff } from "../../text/diff.js";
import { Restored, useFields } from "../../draft.js";
import { Heading } from "../../parts.js";
import { Missing, usePermissions } from "../../data/permission_checks.js";
import { go, keyAddress } from "../../router.js";
import { mayCreateKeys } from "../../sets/managed.js";
import { Value, problemOfName, trailOf } from "./key_parts.js";
import { putKey, stored, textOf } from "./key_requests.js";

function Exists({ dc, entry, text }) {
  const before = textOf(entry.Value);
  const to = keyAddress(dc, entry.Key, entry.Key.endsWith("/") ? "" : "edit");
  return html`<div class="note warning" role="alert">
    <span>${entry.Key} exists already. It was not changed. Choose another name, or <a href=${to}>open it</a>.</span></div>
    ${before !== null && html`<${Diff} before=${before} after=${text} label="Its value → yours" />`}`;
}

export function NewKey({ dc, folder }) {
  const draft = useFields(`${dc} new key in ${folder}`, { name: "", text: "" });
  const [existing, setExisting] = useState(null);
  const key = folder + draft.fields.name;
  // A name that ends with a slash makes a folder, as in Consul's UI.
  const isFolder = draft.fields.name.endsWith("/");
  const { text } = draft.fields;
  const hidesText = isFolder && text !== "";
  const problem = problemOfName(key);
  const may = usePermissions(dc, [["key", "write", key]]);
  const create = async () => {
    if (!(await mayCreateKeys(dc, [key], key))) return;
    if (!(await putKey(dc, { Key: key }, text))) return setExisting((await stored(dc, [key]))[0] || { Key: key });
    draft.done();
    notify(`Created ${key}`);
    go(keyAddress(dc, isFolder ? key : folder));
  };
  const submit = (event) => {
    event.preventDefault();
    attempt(create);
  };
  return html`<${Heading} title="New key" trail=${trailOf(dc, `${folder}new`)} />
    ${existing?.Key === key && html`<${Exists} dc=${dc} entry=${existing} text=${text} />`}
    <form class="card" onSubmit=${submit}><${Restored} draft=${draft} />
      <label class="field">Name${folder && html` <span class="soft">in ${folder}</span>`}
        <input name="key" required autofocus value=${draft.fields.name}
          onInput=${(event) => draft.set({ name: event.target.value })} /></label>
      <p class="soft">Slashes make folders. A name that ends with a slash is an empty folder.</p>
      ${problem && html`<p class="problem">${problem}</p>`}
      ${hidesText && html`<p class="problem">A folder has no value. Finish the name, or delete the value.</p>`}
      ${(!isFolder || hidesText) && html`<${Value} name=${key} text=${text} onChange=${(typed) => draft.set({ text: typed })} />`}
      <${Missing} permission=${may} />
      <div class="actions"><a class="button" href=${keyAddress(dc, folder)} onClick=${draft.done}>Cancel</a>
        <button class="main" disabled=${!may.all || hidesText || Boolean(problem)}>Create</button></div></form>`;
}
