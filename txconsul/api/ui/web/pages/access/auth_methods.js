// Auth methods, with the rules that give permissions to their users. Methods are made by the command line or the API.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Facts, Heading, Pairs } from "../../parts.js";
import { address } from "../../router.js";
import { Managed } from "../../sets/managed.js";
import { withoutMark } from "../../sets/marks.js";
import { HistoryLink } from "../history/links.js";
import { exactDuration } from "../../time.js";
import { BindingRules } from "./binding_rules.js";
import { AccessList, Stored, Users, searchIn } from "./lists.js";
import { Secret } from "./secret.js";

const SECRET_SETTING = /secret|password|jwt$|privatekey|assertion/iu;

const row = (method) => html`<div><strong>${method.DisplayName || method.Name}</strong>
    <div class="soft">${method.Description}</div></div>
  <div class="tags"><span class="tag">${method.Type}</span>
    <span class="tag">${method.TokenLocality || "local"} tokens</span>
    ${method.MaxTokenTTL && html`<span class="tag">expire after ${exactDuration(method.MaxTokenTTL)}</span>`}</div>`;

export const AuthMethods = ({ dc }) => html`<${AccessList} dc=${dc} title="Auth methods" kind="auth-methods"
  noun="auth method" idOf=${(method) => method.Name} row=${row}
  search=${searchIn("Name", "DisplayName", "Description", "Type")}
  about="They let users log in with an identity from elsewhere, such as a JWT or an OIDC provider. Make one with txconsul acl auth-method create." />`;

// A list or a mapping has one entry a line.
function textOf(value) {
  if (Array.isArray(value)) return value.map(textOf).join("\n");
  if (!value || typeof value !== "object") return String(value);
  return Object.entries(value)
    .map(([name, entry]) => `${name} → ${textOf(entry)}`)
    .join("\n");
}

const setting = ([name, value]) => [
  name,
  SECRET_SETTING.test(name) ? html`<${Secret} secret=${textOf(value)} />` : html`<code>${textOf(value)}</code>`,
];

const Details = ({ dc, method, rules }) => html`
  <${Facts} facts=${[
    ["Type", method.Type],
    ["Display name", method.DisplayName],
    ["Description", method.Description],
    ["Tokens expire", method.MaxTokenTTL ? `after ${exactDuration(method.MaxTokenTTL)}` : "never"],
    ["Tokens are valid", method.TokenLocality === "global" ? "in all datacenters" : `only in ${dc}`],
    ["Tokens are named", method.TokenNameFormat],
    ["Tokens from logins", html`<${Users} dc=${dc} kind="tokens" by="authmethod" id=${method.Name} />`],
  ]} />
  <${BindingRules} dc=${dc} method=${method.Name} rules=${rules || []} />
  <${Pairs} title="Configuration" pairs=${Object.fromEntries(Object.entries(method.Config || {}).map(setting))} />`;

export function AuthMethod({ dc, id }) {
  const method = useLive(url`/v1/acl/auth-method/${id}?dc=${dc}`);
  const rules = useLive(url`/v1/acl/binding-rules?dc=${dc}&authmethod=${id}`);
  return html`<${Heading} title=${id} trail=${[["Auth methods", address(dc, "acls", "auth-methods")]]}>
      <${HistoryLink} dc=${dc} kind="auth-method" name=${id} /><//>
    <${Managed} dc=${dc} kind="auth-method" object=${method.data} />
    <${Stored} dc=${dc} kind="auth-methods" what="auth method" of=${[method, rules]}>
      ${(method, rules) => html`<${Details} dc=${dc} method=${withoutMark(method)} rules=${rules?.map(withoutMark)} />`}<//>`;
}
