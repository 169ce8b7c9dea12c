// What the lists and forms of access control share.
import { html } from "../vendor/preact-htm.js";
import { url, write } from "../api.js";
import { attempt, askToConfirm, notify } from "../dialog.js";
import { Filters, List, matches } from "../list.js";
import { clearCache, useLive } from "../live.js";
import { Empty, Heading, Loaded, Nothing } from "../parts.js";
import { Missing, usePermissions } from "../permission_checks.js";
import { address, go, useRoute } from "../router.js";

// path: of the API. texts: what a search looks at. row: the content of a row. create: the text of the button, if there
// is one.
export function AccessList({ dc, title, kind, path, texts, row, create, idOf = (item) => item.ID, about }) {
  const { query } = useRoute();
  const result = useLive(`/v1/acl/${path}` + url`?dc=${dc}`);
  return html`<${Heading} title=${title}>${
    create && !result.error && html`<a class="button main" href=${address(dc, "acls", kind, "create")}>${create}</a>`
  }<//>
    <${Loaded} of=${result} what=${title}>${(all) => {
      const matching = (all || []).filter((item) => matches(query.filter, texts(item)));
      if (!all?.length) return html`<${Nothing} result=${result} title=${`No ${title.toLowerCase()}`}>${about}<//>`;
      return html`<${Filters} placeholder=${`Search ${title.toLowerCase()}`} />
        ${
          matching.length
            ? html`<${List} items=${matching} row=${(item) => html`<li key=${idOf(item)}>
            <a class="row access" href=${address(dc, "acls", kind, idOf(item))}>${row(item)}</a></li>`} />`
            : html`<${Nothing} title="Nothing matches">Change the search.<//>`
        }`;
    }}<//>`;
}

// The result for a token, policy or role. What is no ID belongs to none: the API would call it an error.
export function useStored(dc, what, id) {
  const isID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(id);
  const result = useLive(isID && url`/v1/acl/${what}/${id}?dc=${dc}`);
  return isID ? result : { data: null };
}

// What the page of one object shows, by a function, once it is read. of: its result, and others that the page needs.
export const Stored = ({ dc, kind, what, of, children }) =>
  html`<${Loaded} of=${of} what=${`The ${what}`}>${(item, ...more) =>
    item
      ? children(item, ...more)
      : html`<${Empty} title=${`There is no such ${what}`}>It may have been
    deleted. <a href=${address(dc, "acls", kind)}>See the others</a><//>`}<//>`;

// The buttons under a form. saves: whether the object can be changed at all.
export function Buttons({ dc, kind, draft, saves = true, children }) {
  const may = usePermissions(dc, [["acl", "write"]]);
  return html`<${Missing} permission=${may} />
    <fieldset class="actions" disabled=${!may.all}>${children}<i class="space"></i>
      <a class="button" href=${address(dc, "acls", kind)} onClick=${draft.done}>${saves ? "Cancel" : "Back"}</a>${
        saves && html`<button class="main">Save</button>`
      }</fieldset>`;
}

// Save or delete an object, then show the list. Resolves to true if that is done.
export async function change(dc, kind, method, path, value, note) {
  return attempt(async () => {
    await write(method, `/v1/acl/${path}` + url`?dc=${dc}`, value);
    clearCache();
    notify(note);
    go(address(dc, "acls", kind));
    return true;
  });
}

export async function remove(dc, kind, path, name, text) {
  if (await askToConfirm(`Delete ${name}?`, text, "Delete"))
    await change(dc, kind, "DELETE", path, undefined, `Deleted ${name}`);
}

// Choose some of the objects of a list, by name.
export function Links({ label, path, dc, chosen, onChange }) {
  const all = useLive(`/v1/acl/${path}` + url`?dc=${dc}`).data || [];
  const links = chosen || [];
  const add = (event) => {
    const link = all.find(({ ID }) => ID === event.target.value);
    event.target.value = "";
    if (link) onChange([...links, { ID: link.ID, Name: link.Name }]);
  };
  return html`<div class="field">${label}<div class="links">
    ${links.map(
      (link) => html`<span class="link" key=${link.ID}>${link.Name}<button type="button"
      aria-label=${`Remove ${link.Name}`}
      onClick=${() => onChange(links.filter(({ ID }) => ID !== link.ID))}>×</button></span>`,
    )}
    <select aria-label=${`Add to ${label}`} value="" onChange=${add}><option value="">Add…</option>
      ${all
        .filter((link) => !links.some(({ ID }) => ID === link.ID))
        .map(
          (link) => html`<option
        value=${link.ID}>${link.Name}</option>`,
        )}</select></div></div>`;
}

// Services whose own permissions a token or role has, as text with commas.
export function Identities({ identities, onChange }) {
  const text = (identities || []).map((identity) => identity.ServiceName).join(", ");
  const set = (event) => {
    const names = event.target.value.split(/[\s,]+/).filter(Boolean);
    onChange(
      names.map(
        (name) => (identities || []).find((identity) => identity.ServiceName === name) || { ServiceName: name },
      ),
    );
  };
  return html`<label class="field">Service identities <span class="soft">names of services whose permissions it has</span>
    <input name="identities" value=${text} onChange=${set} /></label>`;
}

export const Names = ({ links }) =>
  html`${(links || []).map((link) => html`<span class="tag">${link.Name || link.ServiceName}</span> `)}`;
