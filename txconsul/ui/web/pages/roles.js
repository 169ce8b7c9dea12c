// Roles of access control: policies under one name.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { Restored, useFields } from "../draft.js";
import { Heading } from "../parts.js";
import { address } from "../router.js";
import { loadStyles } from "../styles.js";
import { AccessList, Buttons, Identities, Links, Names, Stored, change, remove, useStored } from "./access_list.js";

await loadStyles("access");

export const Roles = ({ dc }) => html`<${AccessList} dc=${dc} title="Roles" kind="roles" path="roles" create="New role"
  about="A role gives a name to some policies, so that many tokens can share them."
  texts=${(role) => [role.Name, role.Description, (role.Policies || []).map(({ Name }) => Name)]}
  row=${(role) => html`<div><strong>${role.Name}</strong><div class="soft">${role.Description}</div></div>
    <div><${Names} links=${[...(role.Policies || []), ...(role.ServiceIdentities || [])]} /></div>`} />`;

function Form({ dc, stored }) {
  const id = stored.ID;
  const draft = useFields(`${dc} role ${id || ""}`, stored);
  const { fields: edited, set } = draft;
  const save = async (event) => {
    event.preventDefault();
    const { Hash, ...role } = edited;
    if (await change(dc, "roles", "PUT", id ? url`role/${id}` : "role", role, `Saved ${edited.Name}`)) draft.done();
  };
  return html`<form class="card" onSubmit=${save}><${Restored} draft=${draft} />
    <label class="field">Name<input name="name" required autofocus=${!id} value=${edited.Name || ""}
      onInput=${(event) => set({ Name: event.target.value })} /></label>
    <label class="field">Description<input name="description" value=${edited.Description || ""}
      onInput=${(event) => set({ Description: event.target.value })} /></label>
    <${Links} label="Policies" path="policies" dc=${dc} chosen=${edited.Policies}
      onChange=${(Policies) => set({ Policies })} />
    <${Identities} identities=${edited.ServiceIdentities}
      onChange=${(ServiceIdentities) => set({ ServiceIdentities })} />
    <${Buttons} dc=${dc} kind="roles" draft=${draft}>${
      id &&
      html`<button type="button" class="quiet danger"
      onClick=${() =>
        remove(
          dc,
          "roles",
          url`role/${id}`,
          stored.Name,
          "Tokens that have it lose its permissions at once.",
        )}>Delete</button>`
    }<//></form>`;
}

export function Role({ dc, id }) {
  const isNew = id === "create";
  const result = useStored(dc, "role", id);
  return html`<${Heading} title=${isNew ? "New role" : result.data?.Name || "Role"}
    trail=${[["Roles", address(dc, "acls", "roles")]]} />
    ${
      isNew
        ? html`<${Form} dc=${dc} stored=${{}} />`
        : html`<${Stored} dc=${dc} kind="roles" what="role" of=${result}>${(stored) => html`<${Form} dc=${dc}
      stored=${stored} />`}<//>`
    }`;
}
