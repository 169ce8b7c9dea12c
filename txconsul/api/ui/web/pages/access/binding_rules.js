// Binding rules: what the logins of an auth method get.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { Heading } from "../../parts.js";
import { address, useRoute } from "../../router.js";
import { Select } from "../../select.js";
import { Managed } from "../../sets/managed.js";
import { HistoryLink } from "../history/links.js";
import { Delete, Form, TextField, useEditor } from "./editor.js";
import { Create, Stored, useStored } from "./lists.js";

const TYPES = {
  service: "service identity",
  node: "node identity",
  role: "role",
  policy: "policy",
  "templated-policy": "templated policy",
};
const NAME = "the binding rule";

const addressOfMethod = (dc, name) => address(dc, "acls", "auth-methods", name);

export function BindingRules({ dc, method, rules }) {
  const row = (
    rule,
  ) => html`<li key=${rule.ID}><a class="row access" href=${address(dc, "acls", "binding-rules", rule.ID)}>
    <div><strong>${TYPES[rule.BindType] || rule.BindType} ${rule.BindName}</strong>
      ${rule.BindVars?.name && ` for ${rule.BindVars.name}`}<div class="soft">${rule.Description}</div></div>
    <div>${rule.Selector ? html`<span class="soft">if </span><code>${rule.Selector}</code>` : "for every login"}</div></a></li>`;
  const create = address(dc, "acls", "binding-rules", "create") + url`?authmethod=${method}`;
  return html`<section><div class="section-head"><h2>Binding rules</h2>
      <${Create} dc=${dc} kind="" to=${create}>New binding rule<//></div>
    ${rules.length ? html`<ul class="list">${rules.map(row)}</ul>` : html`<p class="soft">There are none, so nobody can log in by this method.</p>`}
    </section>`;
}

function RuleForm({ dc, live }) {
  const editor = useEditor({ dc, what: "binding-rule", id: live.ID, owner: live.AuthMethod }, live);
  const { fields, set } = editor;
  const back = addressOfMethod(dc, fields.AuthMethod);
  const isTemplate = fields.BindType === "templated-policy";
  const remove = html`<${Delete} editor=${editor} name=${NAME} back=${back}
    text="Later logins do not get these permissions. Existing tokens keep them." />`;
  const setVariable = ({ target: { value } }) => set({ BindVars: value ? { name: value } : null });
  return html`<${Form} editor=${editor} name=${NAME} back=${back} actions=${remove}>
    <${TextField} editor=${editor} field="Description" autofocus=${!editor.id} />
    <${TextField} editor=${editor} field="Selector" hint=${'such as value.team == "shop"'} placeholder="Every login" />
    <div class="pair"><label class="field">Gives
      <${Select} isField value=${fields.BindType} onChoose=${(BindType) => set({ BindType, BindVars: null })}>
        ${Object.entries(TYPES).map(([type, text]) => html`<option value=${type}>${text}</option>`)}<//></label>
      <${TextField} editor=${editor} field="BindName" label="Name" required
        hint=${isTemplate ? "such as builtin/service" : "may have variables, such as ${value.name}"} /></div>
    ${
      isTemplate &&
      html`<label class="field">Variable <span class="soft">the name in the template, if it needs one</span>
        <input value=${fields.BindVars?.name || ""} onInput=${setVariable} /></label>`
    }<//>`;
}

export function BindingRule({ dc, id }) {
  const { query } = useRoute();
  const stored = useStored(dc, "binding-rule", id);
  const blank = query.authmethod ? { AuthMethod: query.authmethod, BindType: "service" } : null;
  const result = id === "create" ? { data: blank } : stored;
  const method = result.data?.AuthMethod;
  const trail = [["Auth methods", address(dc, "acls", "auth-methods")]];
  if (method) trail.push([method, addressOfMethod(dc, method)]);
  return html`<${Heading} title=${id === "create" ? "New binding rule" : "Binding rule"} trail=${trail}>
      <${HistoryLink} dc=${dc} kind="binding-rule" name=${id !== "create" && id} /><//>
    <${Managed} dc=${dc} kind="binding-rule" object=${result.data} />
    <${Stored} dc=${dc} kind="auth-methods" what="binding rule" of=${result}>
      ${(live) => html`<${RuleForm} dc=${dc} live=${live} />`}<//>`;
}
