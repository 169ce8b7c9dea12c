// Policies of access control.
import { html } from "../../vendor/preact-htm.js";
import { asTyped, withLineEnds } from "../../text/compare.js";
import { Facts, Heading } from "../../parts.js";
import { address } from "../../router.js";
import { Managed } from "../../sets/managed.js";
import { HistoryLink } from "../history/links.js";
import { Delete, Form, NamesInput, TextField, useEditor } from "./editor.js";
import { ExplainedRules } from "./explanation.js";
import { AccessList, Stored, Users, searchIn, useStored } from "./lists.js";

const isBuiltIn = (policy) => /^00000000-0000-0000-0000-00000000000[12]$/.test(policy.ID);

const row = (policy) => html`<div><strong>${policy.Name}</strong><div class="soft">${policy.Description}</div></div>
  <div class="tags">${isBuiltIn(policy) && html`<span class="tag">built in</span>`}
    ${policy.Datacenters?.length > 0 && html`<span class="tag">only in ${policy.Datacenters.join(", ")}</span>`}</div>`;

export const Policies = ({ dc }) => html`<${AccessList} dc=${dc} title="Policies" kind="policies" create="New policy"
  noun="policy" search=${searchIn("Name", "Description", "ID", "Datacenters")} row=${row} />`;

function PolicyForm({ dc, live }) {
  const editor = useEditor({ dc, what: "policy", id: live.ID, isGlobal: true }, live);
  const { id, fields, stored, set } = editor;
  const back = address(dc, "acls", "policies");
  const readOnly = isBuiltIn(stored) && "This policy comes with Consul and cannot be changed.";
  const rules = fields.Rules || "";
  const remove = html`<${Delete} editor=${editor} name=${stored.Name} back=${back} unavailable=${readOnly}
    text="Tokens and roles that use it lose its permissions at once." />`;
  const facts = [
    ["ID", html`<code>${id}</code>`],
    ["Roles with it", html`<${Users} dc=${dc} kind="roles" by="policy" id=${id} />`],
    ["Tokens with it", html`<${Users} dc=${dc} kind="tokens" by="policy" id=${id} />`],
  ];
  return html`<div class="access-page"><div>
    <${Form} editor=${editor} name=${fields.Name} back=${back} readOnly=${readOnly} actions=${remove}>
      <div class="pair"><${TextField} editor=${editor} field="Name" required autofocus=${!id} />
        <label class="field">Valid in<${NamesInput} placeholder="All datacenters" names=${fields.Datacenters}
          onChange=${(Datacenters) => set({ Datacenters })} /></label></div>
      <${TextField} editor=${editor} field="Description" />
      <label class="field">Rules <span class="soft">HCL or JSON</span>
        <textarea rows=${Math.min(Math.max(rules.split("\n").length + 1, 12), 50)} spellcheck=${false} value=${asTyped(rules)}
          onInput=${(event) => set({ Rules: withLineEnds(stored.Rules || "", event.target.value) })}></textarea></label>
    <//>${id && html`<${Facts} facts=${facts} />`}</div>
    <${ExplainedRules} dc=${dc} rules=${rules} /></div>`;
}

export function Policy({ dc, id }) {
  const result = useStored(dc, "policy", id);
  return html`<${Heading} title=${id === "create" ? "New policy" : result.data?.Name || "Policy"}
    trail=${[["Policies", address(dc, "acls", "policies")]]}><${HistoryLink} dc=${dc} kind="policy" name=${id !== "create" && id} /><//>
    <${Managed} dc=${dc} kind="policy" object=${result.data?.ID && result.data} />
    <${Stored} dc=${dc} kind="policies" what="policy" of=${result}>
      ${(live) => html`<${PolicyForm} dc=${dc} live=${live} />`}<//>`;
}
