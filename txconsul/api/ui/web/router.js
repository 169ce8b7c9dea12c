// Addresses within the UI. They are those of Consul's UI, so that bookmarks work with both.
import { useEffect, useState } from "./vendor/preact-htm.js";
import { keyPath } from "./data/api.js";
import { homeDatacenter as home } from "./options.js";

const SAVE_MS = 100;
const base = document.querySelector("base").getAttribute("href");
const listeners = new Set();

export function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

// Before the datacenter there may be the partition _default, a namespace (~) and a peer (:). Only peers exist here.
function current() {
  const segments = location.pathname.slice(base.length).split("/").map(decoded);
  let peer = "";
  while (/^(_default$|[~:])/.test(segments[0])) {
    const first = segments.shift();
    if (first.startsWith(":")) peer = first.slice(1);
  }
  const [dc, ...parts] = segments;
  const alone = !parts.some(Boolean) && dc; // with a page behind it, it is the name of a datacenter
  if (alone === "settings" || alone === "setting") return { dc: home, parts: ["settings"], peer, query: {} };
  if (alone === "unavailable") return { dc: home, parts: [], peer, query: {} }; // where Consul's UI goes in an outage
  return { dc: dc || home, parts, peer, query: Object.fromEntries(new URLSearchParams(location.search)) };
}

export const address = (...parts) => base + parts.map(encodeURIComponent).join("/");

const addressIn = (peer, ...parts) =>
  (peer ? `${base}:${encodeURIComponent(peer)}/` : base) + parts.map(encodeURIComponent).join("/");

// The address of a service or a node that is imported from a peer, or of one of this cluster if the peer is empty.
export const serviceAddress = (peer, dc, ...parts) => addressIn(peer, dc, "services", ...parts);
export const nodeAddress = (peer, dc, ...parts) => addressIn(peer, dc, "nodes", ...parts);

// The address of a folder of keys ("" is the first), or of a key with an action: "edit" or "create".
export function keyAddress(dc, key, action) {
  const start = address(dc, "kv") + "/";
  if (action) return start + (key ? keyPath(key) + "/" : "") + action;
  return start + (key ? keyPath(key.replace(/\/$/, "")) + "/" : "");
}

function changed() {
  for (const listener of listeners) listener(current());
}

export function useRoute() {
  const [route, show] = useState(current);
  useEffect(() => {
    listeners.add(show);
    return () => listeners.delete(show);
  }, []);
  return route;
}

// A dialog belongs to the page on which it was opened.
function closeDialogs() {
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
}

let pageOfClick = null;

// Whether the user has gone on since the last click. A question that took long to prepare is then not asked.
export const hasLeftPage = () => pageOfClick !== null && pageOfClick !== location.pathname;

export function go(to, { replace = false } = {}) {
  if (replace) history.replaceState(null, "", to);
  else {
    closeDialogs();
    savePlace();
    history.pushState(null, "", to);
  }
  changed();
  if (replace) return;
  scrollTo(0, 0);
  requestAnimationFrame(() => {
    // programs that read the page aloud begin there
    const main = document.getElementById("main");
    (main.querySelector("[autofocus]") || main).focus({ preventScroll: true });
  });
}

// Put filters into the address, where Back and bookmarks find them. Empty ones are left out.
export function setQuery(changes) {
  const query = new URLSearchParams(location.search);
  for (const [name, value] of Object.entries(changes)) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  const text = query.toString();
  history.replaceState(history.state, "", location.pathname + (text ? `?${text}` : ""));
  changed();
}

// Like setQuery, but Back returns to the present filters. state: see remember.
export function pushQuery(changes, state) {
  savePlace();
  history.pushState(state, "");
  setQuery(changes);
}

// ---- scroll and focus, for Back ----

// Keep fields in history.state, where the page finds them after Back.
export const remember = (fields) => history.replaceState({ ...history.state, ...fields }, "");

export const place = { rows: 0 }; // how many rows the list on the page shows

function savePlace() {
  const focus = document.activeElement?.getAttribute("href") || null;
  remember({ scroll: scrollY, rows: place.rows, focus });
}

// Data may need a moment: try for a second.
function returnToPlace(state, end = performance.now() + 1000) {
  if (!state) return;
  if (document.documentElement.scrollHeight < state.scroll + innerHeight && performance.now() < end) {
    requestAnimationFrame(() => returnToPlace(state, end));
    return;
  }
  if (state.focus) document.querySelector(`main a[href="${CSS.escape(state.focus)}"]`)?.focus({ preventScroll: true });
  scrollTo(0, state.scroll);
}

export function startRouter() {
  history.scrollRestoration = "manual";
  let timer = 0;
  addEventListener(
    "scroll",
    () => {
      clearTimeout(timer);
      timer = setTimeout(savePlace, SAVE_MS);
    },
    { passive: true },
  );
  addEventListener("popstate", (event) => {
    clearTimeout(timer);
    closeDialogs();
    changed();
    requestAnimationFrame(() => returnToPlace(event.state));
  });
  addEventListener("click", () => (pageOfClick = location.pathname), { capture: true });
  document.addEventListener("click", (event) => {
    const link = event.target.closest("a[href]");
    if (!link || link.target || event.defaultPrevented) return;
    if (event.ctrlKey || event.metaKey || event.shiftKey || event.altKey || event.button) return;
    if (link.origin !== location.origin || !link.pathname.startsWith(base)) return;
    event.preventDefault();
    go(link.href);
  });
}
