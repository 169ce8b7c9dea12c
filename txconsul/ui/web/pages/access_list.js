// What the lists and forms of access control share.
import { html } from "../vendor/preact-htm.js";
import { url, write } from "../api.js";
import { attempt, confirmed, notify } from "../dialog.js";
import { Filters, List, matches } from "../list.js";
import { forgetAnswers, useLive } from "../live.js";
import { Empty, Heading, Loaded, Nothing } from "../parts.js";
import { Missing, useRights } from "../rights.js";
import { address, go, useRoute } from "../router.js";

// path: of the API. texts: what a search looks at. row: the content of a row. create: the text of the button, if there
// is one.
export function AccessList({ dc, title, kind, path, texts, row, create, idOf = (one) => one.ID, about }) {
  const { query } = useRoute();
  const answer = useLive(`/v1/acl/${path}` + url`?dc=${dc}`);
  return html`<${Heading} title=${title}>${
    create && !answer.error && html`<a class="button main" href=${address(dc, "acls", kind, "create")}>${create}</a>`
  }<//>
    <${Loaded} of=${answer} what=${title}>${(all) => {
      const found = (all || []).filter((one) => matches(query.filter, texts(one)));
      if (!all?.length) return html`<${Nothing} answer=${answer} title=${`No ${title.toLowerCase()}`}>${about}<//>`;
      return html`<${Filters} placeholder=${`Search ${title.toLowerCase()}`} />
        ${
          found.length
            ? html`<${List} items=${found} row=${(one) => html`<li key=${idOf(one)}>
            <a class="row access" href=${address(dc, "acls", kind, idOf(one))}>${row(one)}</a></li>`} />`
            : html`<${Nothing} title="Nothing matches">Change the search.<//>`
        }`;
    }}<//>`;
}

// The answer for a token, policy or role. What is no ID belongs to none: the API would call it an error.
export function useStored(dc, what, id) {
  const isID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(id);
  const answer = useLive(isID && url`/v1/acl/${what}/${id}?dc=${dc}`);
  return isID ? answer : { data: null };
}

// What the page of one object shows, by a function, once it is read. of: its answer, and others that the page needs.
export const Stored = ({ dc, kind, what, of, children }) =>
  html`<${Loaded} of=${of} what=${`The ${what}`}>${(one, ...more) =>
    one
      ? children(one, ...more)
      : html`<${Empty} title=${`There is no such ${what}`}>It may have been
    deleted. <a href=${address(dc, "acls", kind)}>See the others</a><//>`}<//>`;

// The buttons under a form. saves: whether the object can be changed at all.
export function Buttons({ dc, kind, draft, saves = true, children }) {
  const may = useRights(dc, [["acl", "write"]]);
  return html`<${Missing} right=${may} />
    <fieldset class="actions" disabled=${!may.all}>${children}<i class="space"></i>
      <a class="button" href=${address(dc, "acls", kind)} onClick=${draft.done}>${saves ? "Cancel" : "Back"}</a>${
        saves && html`<button class="main">Save</button>`
      }</fieldset>`;
}

// Save or delete an object, then show the list. Resolves to true if that is done.
export async function change(dc, kind, method, path, value, note) {
  return attempt(async () => {
    await write(method, `/v1/acl/${path}` + url`?dc=${dc}`, value);
    forgetAnswers();
    notify(note);
    go(address(dc, "acls", kind));
    return true;
  });
}

export async function remove(dc, kind, path, name, text) {
  if (await confirmed(`Delete ${name}?`, text, "Delete"))
    await change(dc, kind, "DELETE", path, undefined, `Deleted ${name}`);
}

// Choose some of the objects of a list, by name.
export function Links({ label, path, dc, chosen, onChange }) {
  const all = useLive(`/v1/acl/${path}` + url`?dc=${dc}`).data || [];
  const links = chosen || [];
  const add = (event) => {
    const one = all.find(({ ID }) => ID === event.target.value);
    event.target.value = "";
    if (one) onChange([...links, { ID: one.ID, Name: one.Name }]);
  };
  return html`<div class="field">${label}<div class="links">
    ${links.map(
      (one) => html`<span class="link" key=${one.ID}>${one.Name}<button type="button"
      aria-label=${`Remove ${one.Name}`}
      onClick=${() => onChange(links.filter(({ ID }) => ID !== one.ID))}>×</button></span>`,
    )}
    <select aria-label=${`Add to ${label}`} value="" onChange=${add}><option value="">Add…</option>
      ${all
        .filter((one) => !links.some(({ ID }) => ID === one.ID))
        .map(
          (one) => html`<option
        value=${one.ID}>${one.Name}</option>`,
        )}</select></div></div>`;
}

// Services whose own rights a token or role has, as text with commas.
export function Identities({ identities, onChange }) {
  const text = (identities || []).map((one) => one.ServiceName).join(", ");
  const set = (event) => {
    const names = event.target.value.split(/[\s,]+/).filter(Boolean);
    onChange(names.map((name) => (identities || []).find((one) => one.ServiceName === name) || { ServiceName: name }));
  };
  return html`<label class="field">Service identities <span class="soft">names of services whose rights it has</span>
    <input name="identities" value=${text} onChange=${set} /></label>`;
}

export const Names = ({ links }) =>
  html`${(links || []).map((one) => html`<span class="tag">${one.Name || one.ServiceName}</span> `)}`;
