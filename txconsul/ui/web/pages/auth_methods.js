// Auth methods, and the rules that bind their users to roles and policies. They are made by the
// command line or the API.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { Facts, Heading, Pairs } from "../parts.js";
import { address } from "../router.js";
import { loadStyles } from "../styles.js";
import { AccessList, Stored } from "./access_list.js";

await loadStyles("access");

export const AuthMethods = ({ dc }) => html`<${AccessList} dc=${dc} title="Auth methods" kind="auth-methods"
  path="auth-methods"
  idOf=${(authMethod) => authMethod.Name} texts=${(authMethod) => [authMethod.Name, authMethod.DisplayName, authMethod.Type]}
  about="They let users log in with an identity from elsewhere, such as a JWT. Make one with consul acl auth-method create."
  row=${(
    authMethod,
  ) => html`<div><strong>${authMethod.DisplayName || authMethod.Name}</strong><div class="soft">${authMethod.Description}</div>
    </div><div><span class="tag">${authMethod.Type}</span></div>`} />`;

// The configuration as texts. A list has one entry a line.
const textOf = (value) =>
  typeof value === "string" ? value : Array.isArray(value) ? value.map(textOf).join("\n") : JSON.stringify(value);
const shown = (config) =>
  Object.fromEntries(Object.entries(config || {}).map(([name, value]) => [name, textOf(value)]));

export function AuthMethod({ dc, id }) {
  const method = useLive(url`/v1/acl/auth-method/${id}?dc=${dc}`);
  const rules = useLive(url`/v1/acl/binding-rules?dc=${dc}&authmethod=${id}`);
  return html`<${Heading} title=${id} trail=${[["Auth methods", address(dc, "acls", "auth-methods")]]} />
    <${Stored} dc=${dc} kind="auth-methods" what="auth method" of=${[method, rules]}>${(authMethod, all) => html`
      <${Facts} facts=${[
        ["Type", authMethod.Type],
        ["Description", authMethod.Description],
        ["Tokens end after", authMethod.MaxTokenTTL],
        ["Tokens are valid", authMethod.TokenLocality === "global" ? "everywhere" : "in this datacenter"],
      ]} />
      <section><h2>Binding rules</h2>${
        all?.length
          ? html`<ul
        class="list">${all.map(
          (rule) => html`<li class="row access" key=${rule.ID}>
          <div><strong>${rule.BindType} ${rule.BindName}</strong><div class="soft">${rule.Description}</div></div>
            <code>${rule.Selector || "for everybody"}</code></li>`,
        )}</ul>`
          : html`<p class="soft">There are none, so that nobody gets permissions by this method.</p>`
      }</section>
      <${Pairs} title="Configuration" pairs=${shown(authMethod.Config)} />`}<//>`;
}
