// The datacenters, the pages and the account, beside each page. A mark shows where something is unwell.
import { html, useEffect, useState } from "../vendor/preact-htm.js";
import {
  findingsOf,
  findingsOfLinks,
  markOfAll,
  markOfCatalog,
  markOfFindings,
  useDiagnosis,
  useSharingOfUnseen,
  useWorstOfCatalog,
} from "../data/diagnosis.js";
import { Icon } from "../icons.js";
import { useLive } from "../data/live.js";
import { useWithGoneAgents } from "../data/members.js";
import { Account } from "./login.js";
import { PaletteButton } from "./palette_button.js";
import { plural } from "../parts.js";
import { address, go, keyAddress, useRoute } from "../router.js";
import { Select } from "../select.js";

// [section, path, text]; a path is that of Consul's UI, where it has the page. The icon has the name of the path.
export const MENU = [
  ["", "overview", "Overview"],
  ["", "services", "Services"],
  ["", "nodes", "Nodes"],
  ["", "kv", "Key/Value"],
  ["", "intentions", "Intentions"],
  ["", "config", "Config entries"],
  ["", "history", "History"],
  ["Access", "acls/tokens", "Tokens"],
  ["Access", "acls/policies", "Policies"],
  ["Access", "acls/roles", "Roles"],
  ["Access", "acls/auth-methods", "Auth methods"],
  ["Cluster", "overview/server-status", "Servers"],
  ["Cluster", "members", "Members"],
  ["Cluster", "datacenters", "Datacenters"],
  ["Cluster", "peers", "Peers"],
  ["Cluster", "requests", "Requests"],
];
const SECTIONS = [...new Set(MENU.map(([section]) => section))];
const SLOWLY = { every: 15, inSidebar: true }; // the overview shares these requests, and makes them more often

function Datacenters({ dc, at }) {
  const names = useLive("/v1/catalog/datacenters", { inSidebar: true }).data || [];
  const all = names.includes(dc) ? names : [...names, dc];
  return html`<${Select} aria-label="Datacenter" value=${dc}
    onChoose=${(name) => go(address(name, ...at.split("/")))}>
    ${all.map((name) => html`<option value=${name}>${name}</option>`)}<//>`;
}

// The marks, by the paths of MENU.
function useMarks(dc) {
  const [deniedIn, setDeniedIn] = useState(null); // each refusal is a line in the agent's log, so it is not repeated
  const { data: diagnosis, error } = useDiagnosis(deniedIn === dc ? null : dc, SLOWLY);
  const stored = useWorstOfCatalog(dc, SLOWLY);
  const isOld = Boolean(stored.stale) || diagnosis?.Summary?.Leader === "";
  const failing = useWithGoneAgents(dc, stored, isOld, SLOWLY).data;
  useSharingOfUnseen(diagnosis);
  useEffect(() => {
    if (error?.status === 403) setDeniedIn(dc);
  }, [error]);
  return {
    overview: markOfAll(diagnosis, failing),
    services: markOfCatalog(failing, "Services"),
    nodes: markOfCatalog(failing, "Nodes"),
    "overview/server-status": markOfFindings(findingsOf(diagnosis, "servers")),
    members: markOfFindings(findingsOf(diagnosis, "nodes").filter((one) => one.Problem !== "flapping-check")),
    datacenters: markOfFindings(findingsOfLinks(diagnosis)),
    peers: markOfFindings(findingsOf(diagnosis, "peers")),
  };
}

const Mark = ({ mark }) =>
  mark &&
  html`<span class=${`mark ${mark.status}`} data-count=${mark.count.toLocaleString("en")} role="img"
    aria-label=${`${mark.status}, ${plural(mark.count, "problem")}`}></span>`;

function Section({ title, dc, at, marks }) {
  const link = ([, path, text]) => {
    const to = path === "kv" ? keyAddress(dc, "") : address(dc, ...path.split("/"));
    return html`<a href=${to} aria-current=${at === path ? "page" : null}>
      <${Icon} name=${path} />${text}<${Mark} mark=${marks[path]} /></a>`;
  };
  return html`${title && html`<small>${title}</small>`}${MENU.filter(([section]) => section === title).map(link)}`;
}

// The path of the entry that the page belongs to.
function entryOf([first, second]) {
  if (first === "acls") return `acls/${second || "tokens"}`;
  if (first === "routing-config") return "services";
  return second === "server-status" && first === "overview" ? "overview/server-status" : first || "overview";
}

export function Sidebar({ dc }) {
  const route = useRoute();
  const at = entryOf(route.parts);
  const [open, setOpen] = useState(false);
  useEffect(() => setOpen(false), [route]); // also if the page that is shown is chosen again
  const marks = useMarks(dc);
  return html`<aside class=${open ? "open" : ""}>
    <div class="brand"><a href=${address(dc, "overview")}><${Icon} name="brand" />txconsul</a>
      <button class="menu" aria-expanded=${open} onClick=${() => setOpen(!open)}>
        <${Icon} name="menu" />Menu<${Mark} mark=${marks.overview} /></button></div>
    <div class="sheet"><${Datacenters} dc=${dc} at=${MENU.some(([, path]) => path === at) ? at : "overview"} />
      <${PaletteButton} />
      <nav aria-label="Pages">
        ${SECTIONS.map((title) => html`<${Section} title=${title} dc=${dc} at=${at} marks=${marks} />`)}</nav>
      <${Account} /><a class="settings" href=${address(dc, "settings")} aria-current=${at === "settings" ? "page" : null}>
        <${Icon} name="settings" />Settings</a></div></aside>`;
}
