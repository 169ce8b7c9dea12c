// Tokens of access control.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url, write } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { logInWith } from "../../frame/login.js";
import { Facts, Heading } from "../../parts.js";
import { homeDatacenter } from "../../options.js";
import { address } from "../../router.js";
import { Ago, Until, dateAndTime, dateOf } from "../../time.js";
import { storedToken } from "../../data/token.js";
import { HistoryLink, changesAddress } from "../history/links.js";
import { Delete, Form, TextField, leave, useEditor } from "./editor.js";
import { ExplainedGrants } from "./explanation.js";
import { grantsOf } from "./fields.js";
import { GrantTags, Identities, Links } from "./grants.js";
import { ACL_WRITE, AccessList, Stored, nameOfToken, searchIn, useStored } from "./lists.js";
import { KEEP_ANOTHER } from "./own_management.js";
import { Secret } from "./secret.js";
import { LastUse, UseGaps, isUnused, useTokenUse } from "./token_use.js";

const MANAGEMENT_POLICY = "00000000-0000-0000-0000-000000000001";
const ANONYMOUS_TOKEN = "00000000-0000-0000-0000-000000000002";
const HIDDEN = "<hidden>"; // the secret, for those without acl:write

const isYours = (token) => token.AccessorID === storedToken()?.AccessorID;
const expires = (token) => Boolean(dateOf(token.ExpirationTime));
const isManagement = (token) => Boolean(token.Policies?.some(({ ID }) => ID === MANAGEMENT_POLICY));

// The values of the parameter "kind": [text, which tokens it selects]. The first three are those of Consul's UI.
const KINDS = {
  "global-management": ["Global management", isManagement],
  global: ["Global", (token) => !token.Local],
  local: ["Local", (token) => token.Local],
  expiring: ["With expiry", expires],
  login: ["From a login", (token) => token.AuthMethod],
};
const CHOICES = [
  {
    name: "kind",
    label: "Kind",
    options: [["", "Any kind"], ...Object.entries(KINDS).map(([kind, [text]]) => [kind, text])],
    test: (token, kind) => Object.hasOwn(KINDS, kind) && KINDS[kind][1](token),
  },
];
const SEARCH = {
  ...searchIn("Name", "Description", "AccessorID", "AuthMethod"),
  Role: (token) => token.Roles?.map(({ Name }) => Name),
  Policy: (token) => grantsOf({ ...token, Roles: null }),
};

const row = (token, known) => html`<div><strong>${nameOfToken(token)}</strong>
    ${isYours(token) && html` <span class="tag yours">yours</span>`}
    <div class="soft dotted"><code>${token.AccessorID.slice(0, 8)}</code><span>${token.Local ? "local" : "global"}</span>
      <span><${LastUse} known=${known} token=${token} /></span>
      ${token.AuthMethod && html`<span>login by ${token.AuthMethod}</span>`}
      ${expires(token) && html`<span class="expiry">expires <${Until} time=${token.ExpirationTime} /></span>`}</div></div>
  <${GrantTags} holder=${token} />`;

const UNUSED = [
  ["", "Used or not"],
  ["1", "Unused for a day"],
  ["7", "Unused for a week"],
  ["30", "Unused for 30 days"],
];

export function Tokens({ dc }) {
  const known = useTokenUse(dc, useLive(url`/v1/acl/tokens?dc=${dc}`).data);
  const unused = { name: "unused", label: "Use", options: UNUSED, test: (token, days) => isUnused(known, token, days) };
  return html`<${AccessList} dc=${dc} title="Tokens" kind="tokens" create="New token" noun="token"
    idOf=${(token) => token.AccessorID} row=${(token) => row(token, known)} choices=${[...CHOICES, unused]}
    search=${SEARCH} /><${UseGaps} known=${known} />`;
}

function TokenFacts({ dc, token }) {
  const { AccessorID, SecretID, ExpirationTime, AuthMethod } = token;
  const known = useTokenUse(dc, [token]);
  const expiry = () =>
    html`<${Until} time=${ExpirationTime} /> <span class="soft">${dateAndTime(dateOf(ExpirationTime))}</span>`;
  return html`<${Facts} facts=${[
    ["Accessor ID", html`<code>${AccessorID}</code>`],
    ["Secret ID", SecretID === HIDDEN ? "Only shown with acl:write" : html`<${Secret} secret=${SecretID} />`],
    ["Used for", AccessorID === ANONYMOUS_TOKEN ? "every request without a token" : ""],
    ["Valid", token.Local ? `only in ${dc}` : "in all datacenters"],
    ["Expires", expires(token) ? expiry() : "never"],
    ["Created", html`<${Ago} time=${token.CreateTime} />`],
    ["Last use", html`<${LastUse} known=${known} token=${token} /><${UseGaps} known=${known} />`],
    ["Auth method", AuthMethod && html`<a href=${address(dc, "acls", "auth-methods", AuthMethod)}>${AuthMethod}</a>`],
  ]} />`;
}

function TokenActions({ editor, back }) {
  const { dc, id, stored: token } = editor;
  const name = nameOfToken(token);
  const clone = async () => {
    const names = { [token.Name ? "Name" : "Description"]: `Copy of ${name}` };
    const copy = await write("PUT", url`/v1/acl/token/${id}/clone?dc=${dc}`, names);
    leave(address(dc, "acls", "tokens", copy.AccessorID), "This is the copy.");
  };
  const undeletable =
    (id === ANONYMOUS_TOKEN && "The anonymous token cannot be deleted.") ||
    (isYours(token) && "You are logged in with this token. Log in with another one to delete it.");
  const consequence = isManagement(token)
    ? `It may manage everything. ${KEEP_ANOTHER}`
    : "Programs that use it lose their permissions at once.";
  const unusable =
    (isYours(token) && "You are logged in with this token.") ||
    (token.Local && dc !== homeDatacenter && `This token is local to ${dc}. Use the page of an agent there.`) ||
    (id === ANONYMOUS_TOKEN && "Log out to use the anonymous token.") ||
    (token.SecretID === HIDDEN && "Your token lacks the permission acl:write, which shows secrets.");
  return html`
    <${Delete} editor=${editor} name=${name} back=${back} text=${consequence} unavailable=${undeletable} />
    <${Action} dc=${dc} kind="quiet" needs=${ACL_WRITE} run=${clone}
      unavailable=${token.AuthMethod && "A token from a login cannot be cloned."}
      question=${[`Clone ${name}?`, "The copy has a new secret, and the saved permissions and expiry.", "Clone"]}>Clone<//>
    <${Action} dc=${dc} kind="quiet" unavailable=${unusable} run=${() => logInWith(token)}
      question=${[`Log in with ${name}?`, "This browser forgets your present token.", "Log in"]}>Log in with it<//>`;
}

// What can only be chosen for a new token.
const Lifetime = ({ editor }) => html`
  <${TextField} editor=${editor} field="ExpirationTTL" label="Expires after" hint="such as 30m or 720h"
    required=${editor.deleted?.expires} placeholder=${editor.deleted?.expires ? "" : "Never"}
    pattern="([0-9.]+(h|m|s))+" title="A number with h, m or s" />
  <label class="option"><input type="checkbox" checked=${editor.fields.Local}
    onChange=${(event) => editor.set({ Local: event.target.checked })} />
    <span>Only valid in ${editor.dc}</span></label>`;

function TokenForm({ dc, live }) {
  const editor = useEditor({ dc, what: "token", id: live.AccessorID, isGlobal: !live.Local }, live);
  const { id, fields, stored } = editor;
  const back = address(dc, "acls", "tokens");
  return html`<div class="access-page"><div>${id && html`<${TokenFacts} dc=${dc} token=${stored} />`}
    <${Form} editor=${editor} name=${fields.Description || "the token"} back=${back}
      after=${(token) => address(dc, "acls", "tokens", token.AccessorID)}
      actions=${html`<${TokenActions} editor=${editor} back=${back} />`}>
      <${TextField} editor=${editor} field="Description" autofocus=${!id} />
      <${Links} editor=${editor} field="Policies" /><${Links} editor=${editor} field="Roles" />
      <${Identities} editor=${editor} />${!id && html`<${Lifetime} editor=${editor} />`}
    <//></div>
    <${ExplainedGrants} editor=${editor} /></div>`;
}

export function Token({ dc, id }) {
  const result = useStored(dc, "token", id, { polls: true });
  const title = id === "create" ? "New token" : (result.data && nameOfToken(result.data)) || "Token";
  const links = html`<a class="button" href=${changesAddress(dc, { by: id })}>What it has changed</a>
    <${HistoryLink} dc=${dc} kind="token" name=${id} />`;
  return html`<${Heading} title=${title} trail=${[["Tokens", address(dc, "acls", "tokens")]]}>${id !== "create" && links}<//>
    <${Stored} dc=${dc} kind="tokens" what="token" of=${result}>
      ${(live) => html`<${TokenForm} dc=${dc} live=${live} />`}<//>`;
}
