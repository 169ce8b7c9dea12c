// Policies of access control.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { Restored, useFields } from "../draft.js";
import { Heading } from "../parts.js";
import { address } from "../router.js";
import { loadStyles } from "../styles.js";
import { AccessList, Buttons, Stored, change, remove, useStored } from "./access_list.js";
import { explained } from "./rules.js";

await loadStyles("access");

const BUILT_IN = /^00000000-0000-0000-0000-00000000000[12]$/;

export const Policies = ({ dc }) => html`<${AccessList} dc=${dc} title="Policies" kind="policies" path="policies"
  create="New policy"
  texts=${(policy) => [policy.Name, policy.Description, policy.ID]}
  row=${(policy) => html`<strong>${policy.Name}</strong><div class="soft">${policy.Description}</div>`} />`;

function Explained({ rules }) {
  const lines = explained(rules);
  return html`<div class="field explained">What it allows
    ${
      lines.length
        ? html`<ul>${lines.map(
            ([name, access]) => html`<li>
      <span class=${`state ${{ write: "warning", deny: "critical" }[access] || "passing"}`}>${access}</span>
      <span>${name}</span></li>`,
          )}</ul>`
        : html`<p class="soft">Nothing yet. For example:</p><pre class="output">key_prefix "config/" {
  policy = "read"
}
service "web" {
  policy = "write"
}</pre>`
    }</div>`;
}

function Form({ dc, stored }) {
  const id = stored.ID;
  const builtIn = BUILT_IN.test(id || "");
  const draft = useFields(`${dc} policy ${id || ""}`, stored);
  const { fields: edited, set } = draft;
  const rules = edited.Rules || "";
  const save = async (event) => {
    event.preventDefault();
    const { Hash, ...policy } = edited;
    if (await change(dc, "policies", "PUT", id ? url`policy/${id}` : "policy", policy, `Saved ${edited.Name}`))
      draft.done();
  };
  return html`<form class="card" onSubmit=${save}><${Restored} draft=${draft} />
    <div class="pair"><label class="field">Name<input name="name" required autofocus=${!id} disabled=${builtIn}
      pattern="[A-Za-z0-9_\\-]+" title="Letters, digits, - and _" value=${edited.Name || ""}
      onInput=${(event) => set({ Name: event.target.value })} /></label>
      <label class="field">Description<input name="description" disabled=${builtIn} value=${edited.Description || ""}
        onInput=${(event) => set({ Description: event.target.value })} /></label></div>
    <div class="pair"><label class="field">Rules<textarea name="rules" rows="16" spellcheck=${false} readonly=${builtIn}
      value=${rules} onInput=${(event) => set({ Rules: event.target.value })}></textarea></label>
      <${Explained} rules=${rules} /></div>
    ${builtIn && html`<p class="soft">This policy comes with Consul and cannot be changed.</p>`}
    <${Buttons} dc=${dc} kind="policies" draft=${draft} saves=${!builtIn}>${
      id &&
      !builtIn &&
      html`<button type="button" class="quiet danger"
      onClick=${() =>
        remove(
          dc,
          "policies",
          url`policy/${id}`,
          stored.Name,
          "Tokens and roles that use it lose its permissions at once.",
        )}>Delete</button>`
    }<//></form>`;
}

export function Policy({ dc, id }) {
  const isNew = id === "create";
  const result = useStored(dc, "policy", id);
  return html`<${Heading} title=${isNew ? "New policy" : result.data?.Name || "Policy"}
    trail=${[["Policies", address(dc, "acls", "policies")]]} />
    ${
      isNew
        ? html`<${Form} dc=${dc} stored=${{}} />`
        : html`<${Stored} dc=${dc} kind="policies" what="policy" of=${result}>${(stored) => html`<${Form} dc=${dc}
      stored=${stored} />`}<//>`
    }`;
}
