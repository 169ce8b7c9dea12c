// The frame around each page, and which page belongs to which address.
import { html, render, useEffect, useState } from "./vendor/preact-htm.js";
import { Dialogs } from "./dialog.js";
import { Icon } from "./icons.js";
import { startKeyboard } from "./keyboard.js";
import { tryNow, useLive, useProblem } from "./live.js";
import { Account, Login, useTokenVersion } from "./login.js";
import { Heading } from "./parts.js";
import { address, go, keyAddress, startRouter, useRoute } from "./router.js";
import { colours, setColours } from "./settings.js";
import { AuthMethod, AuthMethods } from "./pages/auth_methods.js";
import { Instance } from "./pages/instance.js";
import { Intention } from "./pages/intention.js";
import { Intentions } from "./pages/intentions.js";
import { Keys } from "./pages/keys.js";
import { Node } from "./pages/node.js";
import { Nodes } from "./pages/nodes.js";
import { Peer, Peers } from "./pages/peers.js";
import { Policies, Policy } from "./pages/policies.js";
import { Role, Roles } from "./pages/roles.js";
import { Servers } from "./pages/servers.js";
import { Service } from "./pages/service.js";
import { Services } from "./pages/services.js";
import { Settings } from "./pages/settings.js";
import { Token, Tokens } from "./pages/tokens.js";

// [section, path, text]; a path is that of Consul's UI. The icon has the name of the path.
const MENU = [
  ["", "services", "Services"],
  ["", "nodes", "Nodes"],
  ["", "kv", "Key/Value"],
  ["", "intentions", "Intentions"],
  ["Access", "acls/tokens", "Tokens"],
  ["Access", "acls/policies", "Policies"],
  ["Access", "acls/roles", "Roles"],
  ["Access", "acls/auth-methods", "Auth methods"],
  ["Cluster", "overview/server-status", "Servers"],
  ["Cluster", "peers", "Peers"],
];

const ACCESS = {
  tokens: [Tokens, Token],
  policies: [Policies, Policy],
  roles: [Roles, Role],
  "auth-methods": [AuthMethods, AuthMethod],
};

// The page for what stands behind the datacenter in an address.
function pageFor([name, ...rest]) {
  if (name !== "kv") while (rest.length && !rest[rest.length - 1]) rest.pop();
  if (name === "settings") return [Settings];
  if (!name || name === "services") {
    if (rest.length >= 4) return [Instance, { name: rest[0], node: rest[2], id: rest[3] }];
    return rest.length ? [Service, { name: rest[0], tab: rest[1] || "instances" }] : [Services];
  }
  if (name === "nodes") return rest.length ? [Node, { name: rest[0], tab: rest[1] || "health-checks" }] : [Nodes];
  if (name === "kv") return [Keys, { parts: rest }];
  if (name === "intentions") return rest.length ? [Intention, { id: rest[0] }] : [Intentions];
  if (name === "acls") {
    const [List, One] = ACCESS[rest[0] || "tokens"] || [NotFound, NotFound];
    return rest[1] ? [One, { id: rest[1] }] : [List];
  }
  if (name === "overview") return [Servers];
  if (name === "peers") return rest.length ? [Peer, { name: rest[0] }] : [Peers];
  return [NotFound];
}

const NotFound = ({ dc }) => html`<${Heading} title="There is no such page" />
  <p><a href=${address(dc, "services")}>Go to the services</a></p>`;

function Datacenters({ dc, at }) {
  const names = useLive("/v1/catalog/datacenters").data || [];
  const all = names.includes(dc) ? names : [...names, dc];
  return html`<select aria-label="Datacenter" value=${dc}
    onChange=${(event) => go(address(event.target.value, ...at.split("/")))}>
    ${all.map((name) => html`<option value=${name}>${name}</option>`)}</select>`;
}

function Sidebar({ dc, at }) {
  const [open, setOpen] = useState(false);
  useEffect(() => setOpen(false), [location.pathname]);
  const sections = [...new Set(MENU.map(([section]) => section))];
  const links = (title) =>
    MENU.filter(([section]) => section === title).map(([, path, text]) => {
      const to = path === "kv" ? keyAddress(dc, "") : address(dc, ...path.split("/"));
      return html`<a href=${to} aria-current=${at === path ? "page" : null}><${Icon} name=${path} />${text}</a>`;
    });
  return html`<aside class=${open ? "open" : ""}>
    <div class="brand"><a href=${address(dc, "services")}><${Icon} name="brand" />txconsul</a>
      <button class="menu" aria-expanded=${open} onClick=${() => setOpen(!open)}><${Icon} name="menu" />Menu</button>
        </div>
    <div class="sheet"><${Datacenters} dc=${dc} at=${MENU.some(([, path]) => path === at) ? at : "services"} />
      <nav aria-label="Pages">${sections.map((section) => html`${section && html`<small>${section}</small>`}${links(section)}`)}</nav>
      <${Account} /><a class="settings" href=${address("settings")} aria-current=${at === "settings" ? "page" : null}>
        <${Icon} name="settings" />Settings</a></div></aside>`;
}

function App() {
  const { dc, parts, peer } = useRoute();
  const version = useTokenVersion();
  const problem = useProblem();
  const [Page, properties] = pageFor(parts);
  const at = ["acls", "overview"].includes(parts[0]) ? parts.slice(0, 2).join("/") : parts[0] || "services";
  return html`<a class="skip" href="#main" target="_self">Skip to the page</a>
    <${Sidebar} key=${`side ${version}`} dc=${dc} at=${at} />
    <main id="main" tabindex="-1">
      ${
        problem &&
        html`<div class="note lost" role="alert"><strong>${problem}</strong>
        <span>What you see may be old. The page tries again, at least every 30 seconds.</span>
        <button onClick=${tryNow}>Try now</button></div>`
      }
      <${Page} key=${`${version} ${peer} ${dc} ${Page.name} ${properties?.name || properties?.id || ""}`} dc=${dc}
        peer=${peer} ...${properties} /></main>
    <${Login} /><${Dialogs} />`;
}

setColours(colours());
startRouter();
startKeyboard();
render(html`<${App} />`, document.body);
