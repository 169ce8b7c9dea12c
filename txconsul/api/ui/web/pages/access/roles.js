// Roles of access control: policies and identities under one name.
import { html } from "../../vendor/preact-htm.js";
import { Facts, Heading } from "../../parts.js";
import { address } from "../../router.js";
import { Managed } from "../../sets/managed.js";
import { HistoryLink } from "../history/links.js";
import { Delete, Form, TextField, useEditor } from "./editor.js";
import { ExplainedGrants } from "./explanation.js";
import { grantsOf } from "./fields.js";
import { GrantTags, Identities, Links } from "./grants.js";
import { AccessList, Stored, Users, searchIn, useStored } from "./lists.js";

const row = (role) => html`<div><strong>${role.Name}</strong><div class="soft">${role.Description}</div></div>
  <${GrantTags} holder=${role} />`;

export const Roles = ({ dc }) => html`<${AccessList} dc=${dc} title="Roles" kind="roles" create="New role"
  noun="role" about="A role gives a name to some policies, so that many tokens can share them."
  search=${{ ...searchIn("Name", "Description", "ID"), Policy: grantsOf }} row=${row} />`;

function RoleForm({ dc, live }) {
  const editor = useEditor({ dc, what: "role", id: live.ID, isGlobal: true }, live);
  const { id, fields, stored } = editor;
  const back = address(dc, "acls", "roles");
  const remove = html`<${Delete} editor=${editor} name=${stored.Name} back=${back}
    text="Tokens that have it lose its permissions at once." />`;
  const facts = [
    ["ID", html`<code>${id}</code>`],
    ["Tokens with it", html`<${Users} dc=${dc} kind="tokens" by="role" id=${id} />`],
  ];
  return html`<div class="access-page"><div>
    <${Form} editor=${editor} name=${fields.Name} back=${back} actions=${remove}>
      <${TextField} editor=${editor} field="Name" required autofocus=${!id} />
      <${TextField} editor=${editor} field="Description" />
      <${Links} editor=${editor} field="Policies" /><${Identities} editor=${editor} />
    <//>${id && html`<${Facts} facts=${facts} />`}</div>
    <${ExplainedGrants} editor=${editor} /></div>`;
}

export function Role({ dc, id }) {
  const result = useStored(dc, "role", id);
  return html`<${Heading} title=${id === "create" ? "New role" : result.data?.Name || "Role"}
    trail=${[["Roles", address(dc, "acls", "roles")]]}><${HistoryLink} dc=${dc} kind="role" name=${id !== "create" && id} /><//>
    <${Managed} dc=${dc} kind="role" object=${result.data?.ID && result.data} />
    <${Stored} dc=${dc} kind="roles" what="role" of=${result}>
      ${(live) => html`<${RoleForm} dc=${dc} live=${live} />`}<//>`;
}
