// The datacenters, the pages and the account, beside each page.
import { html, useEffect, useState } from "./vendor/preact-htm.js";
import { Icon } from "./icons.js";
import { useLive } from "./live.js";
import { Account } from "./login.js";
import { address, go, keyAddress } from "./router.js";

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

function Datacenters({ dc, at }) {
  const names = useLive("/v1/catalog/datacenters").data || [];
  const all = names.includes(dc) ? names : [...names, dc];
  return html`<select aria-label="Datacenter" value=${dc}
    onChange=${(event) => go(address(event.target.value, ...at.split("/")))}>
    ${all.map((name) => html`<option value=${name}>${name}</option>`)}</select>`;
}

export function Sidebar({ dc, at }) {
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
