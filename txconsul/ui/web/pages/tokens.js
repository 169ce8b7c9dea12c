// Tokens of access control.
import { html, useState } from "../vendor/preact-htm.js";
import { url, write } from "../api.js";
import { attempt, notify } from "../dialog.js";
import { Restored, useFields } from "../draft.js";
import { logInWith } from "../login.js";
import { Heading } from "../parts.js";
import { address, go } from "../router.js";
import { storedToken } from "../token.js";
import { loadStyles } from "../styles.js";
import { AccessList, Buttons, Identities, Links, Names, Stored, change, remove, useStored } from "./access_list.js";

await loadStyles("access");

const nameOf = (token) => token.Description || token.AccessorID;
const MANAGEMENT = "00000000-0000-0000-0000-000000000001";

export const Tokens = ({ dc }) => html`<${AccessList} dc=${dc} title="Tokens" kind="tokens" path="tokens"
  create="New token"
  idOf=${(token) => token.AccessorID}
  texts=${(token) => [
    token.Description,
    token.AccessorID,
    [...(token.Policies || []), ...(token.Roles || [])].map(({ Name }) => Name),
    token.AuthMethod,
  ]}
  row=${(token) => html`<div><strong>${nameOf(token)}</strong>${
    token.AccessorID === storedToken()?.AccessorID && html` <span class="tag yours">yours</span>`
  }
      <div class="soft"><code>${token.AccessorID}</code></div></div>
    <div><${Names} links=${[...(token.Policies || []), ...(token.Roles || []), ...(token.ServiceIdentities || [])]} />
      </div>`} />`;

function Secret({ secret }) {
  const [shown, show] = useState(false);
  return html`<div class="field">Secret ID<div class="links"><code>${shown ? secret : "•".repeat(12)}</code>
    <button type="button" onClick=${() => show(!shown)}>${shown ? "Hide" : "Show"}</button>
    ${
      shown &&
      navigator.clipboard &&
      html`<button type="button"
      onClick=${() => navigator.clipboard.writeText(secret).then(() => notify("Copied."))}>Copy</button>`
    }</div></div>`;
}

function Form({ dc, stored }) {
  const id = stored.AccessorID;
  const draft = useFields(`${dc} token ${id || ""}`, stored);
  const { fields: edited, set } = draft;
  const save = async (event) => {
    event.preventDefault();
    const { Hash, ExpirationTTL, ...token } = edited;
    if (!id && ExpirationTTL) token.ExpirationTTL = ExpirationTTL;
    if (await change(dc, "tokens", "PUT", id ? url`token/${id}` : "token", token, "The token is saved.")) draft.done();
  };
  const clone = () =>
    attempt(async () => {
      const copy = await write("PUT", url`/v1/acl/token/${id}/clone?dc=${dc}`, {
        Description: `Copy of ${nameOf(stored)}`,
      });
      notify("This is the copy.");
      go(address(dc, "acls", "tokens", copy.AccessorID));
    });
  const text = stored.Policies?.some(({ ID }) => ID === MANAGEMENT)
    ? "It may manage everything. Make sure that you have another such token."
    : "Programs that use it lose their permissions at once.";
  return html`<form class="card" onSubmit=${save}><${Restored} draft=${draft} />
    ${
      id &&
      html`<div class="field">Accessor ID<div class="links"><code>${id}</code></div></div>
      <${Secret} secret=${stored.SecretID} />`
    }
    <label class="field">Description<input name="description" autofocus=${!id} value=${edited.Description || ""}
      onInput=${(event) => set({ Description: event.target.value })} /></label>
    <${Links} label="Policies" path="policies" dc=${dc} chosen=${edited.Policies}
      onChange=${(Policies) => set({ Policies })} />
    <${Links} label="Roles" path="roles" dc=${dc} chosen=${edited.Roles} onChange=${(Roles) => set({ Roles })} />
    <${Identities} identities=${edited.ServiceIdentities}
      onChange=${(ServiceIdentities) => set({ ServiceIdentities })} />
    ${
      !id &&
      html`<label class="field">Ends after <span class="soft">such as 8h; empty: never</span>
      <input name="ttl" value=${edited.ExpirationTTL || ""}
      onInput=${(event) => set({ ExpirationTTL: event.target.value.trim() })} /></label>
      <label class="option"><input type="checkbox" checked=${edited.Local}
        onChange=${(event) => set({ Local: event.target.checked })} /><span>Only valid in ${dc}</span></label>`
    }
    <${Buttons} dc=${dc} kind="tokens" draft=${draft}>${
      id &&
      html`<button type="button" class="quiet danger"
      onClick=${() => remove(dc, "tokens", url`token/${id}`, nameOf(stored), text)}>Delete</button>
        <button type="button" class="quiet" onClick=${clone}>Clone</button>
        <button type="button" class="quiet" onClick=${() => logInWith(stored)}>Log in with it</button>`
    }<//></form>`;
}

export function Token({ dc, id }) {
  const isNew = id === "create";
  const result = useStored(dc, "token", id);
  // The API responds with 403 for a token that is not there, and 404 for other objects.
  const isMissing = /^token (does not exist|has expired)/.test(result.error?.message);
  return html`<${Heading} title=${isNew ? "New token" : result.data ? nameOf(result.data) : "Token"}
    trail=${[["Tokens", address(dc, "acls", "tokens")]]} />
    ${
      isNew
        ? html`<${Form} dc=${dc} stored=${{}} />`
        : html`<${Stored} dc=${dc} kind="tokens" what="token"
      of=${isMissing ? { data: null } : result}>${(stored) => html`<${Form} dc=${dc} stored=${stored} />`}<//>`
    }`;
}
