// Small parts that pages are made of.
import { createContext, html, useContext, useEffect, useLayoutEffect, useRef, useState } from "./vendor/preact-htm.js";
import { openLogin, storedToken } from "./data/token.js";
import { Signal, useSignal } from "./signal.js";

export const plural = (count, singular, many = `${singular}s`) =>
  `${count.toLocaleString("en")} ${count === 1 ? singular : many}`;

// A number of bytes in words: "1.5 KiB".
export function size(bytes) {
  if (bytes < 1024) return plural(bytes, "byte");
  const power = Math.min(Math.floor(Math.log2(bytes) / 10), 4);
  return `${(bytes / 1024 ** power).toLocaleString("en", { maximumFractionDigits: 1 })} ${"KMGT"[power - 1]}iB`;
}

// Whether the statuses in a part of a page are no longer updated: true, false, or "loading" while that is being read.
export const IsLastKnown = createContext(false);

export function Status({ status }) {
  const isLastKnown = useContext(IsLastKnown);
  if (!isLastKnown) return html`<span class=${`state ${status.replace(" ", "-")}`}>${status}</span>`;
  return html`<span class="state last-known">${isLastKnown === "loading" ? "not known" : `was ${status}`}</span>`;
}

// Each tag leads to the items that have it. list: the address of their list; without it, the one on this page, whose
// filters offer the tags to the keyboard.
export function Tags({ tags, list }) {
  const link = (tag) => {
    const query = new URLSearchParams(list ? "" : location.search);
    query.set("tag", tag);
    return html`<a class="tag" href=${`${list || location.pathname}?${query}`} tabindex=${list ? null : -1}>${tag}</a>`;
  };
  return tags?.length ? html`<span class="tags">${tags.map(link)}</span>` : null;
}

// How many items the filters on the page select; undefined if none is used.
export const matchCount = new Signal(undefined);

// The head of a page. trail: [[text, address], ...] of the pages above it.
export function Heading({ title, note, trail, children }) {
  useEffect(() => {
    document.title = `${title} · txconsul`;
  }, [title]);
  const count = useSignal(matchCount);
  const matches = count !== undefined && html`<strong>${plural(count, "match", "matches")}</strong>${note && " · "}`;
  return html`
    ${
      trail &&
      html`<nav class="trail" aria-label="Above this page">
      ${trail.map(([text, to]) => html`<a href=${to}>${text}</a>`)}</nav>`
    }
    <header class="heading"><h1>${title}</h1>${(matches || note) && html`<p class="soft">${matches}${note}</p>`}
      <div class="actions">${children}</div></header>`;
}

export const Empty = ({ title, children }) => html`<div class="empty"><h2>${title}</h2><p>${children}</p></div>`;

// What stands in the place of data that are not there yet, or may not be read. Otherwise the children: a function.
export function Loaded({ of, what, children }) {
  const results = Array.isArray(of) ? of : [of];
  const error = results.find((result) => result.error)?.error;
  if (error) return html`<${Refused} error=${error} what=${what} />`;
  if (results.some((result) => result.data === undefined)) return html`<${Loading} />`;
  return children(...results.map((result) => result.data));
}

function Refused({ error, what }) {
  if (error.status !== 403 && error.status !== 401)
    return html`<div class="empty unread"><h2>${what} cannot be shown</h2><p>${error.message}</p></div>`;
  if (/ACL support disabled/i.test(error.message)) {
    return html`<${Empty} title="Access control is off">Set <code>acl { enabled = true }</code> in the configuration of
      the servers to use tokens, policies and roles.<//>`;
  }
  const mayNot = storedToken() && !error.isOfUnknownToken;
  return html`<${Denied} title=${mayNot ? "Your token may not read this" : "Log in to see this"}
    text=${error.message} />`;
}

const Denied = ({ title, text }) => html`<div class="empty"><h2>${title}</h2><p>${text}</p>
  <button class="main" onClick=${openLogin}>${storedToken() ? "Log in with another token" : "Log in"}</button></div>`;

// Nothing at first, so that a quick result does not flicker.
function Loading() {
  const [slow, setSlow] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSlow(true), 200);
    return () => clearTimeout(timer);
  }, []);
  return html`<div class="list loading" role="status" aria-label="Loading">
    ${slow && [1, 2, 3, 4].map((key) => html`<div class="row" key=${key}><i></i><i></i></div>`)}</div>`;
}

// A list is empty because there is nothing, or because the token may read nothing.
export function Nothing({ result, title, children }) {
  if (!result?.filtered) return html`<${Empty} title=${title}>${children}<//>`;
  return storedToken()
    ? html`<${Denied} title="Nothing that you may read"
      text="There are entries that your token has no permission to read." />`
    : html`<${Denied} title="Log in to see this" text="Access control is on, and you have not logged in." />`;
}

// facts: [[name, value], ...]. across: side by side, as the summary at the top of a page.
export const Facts = ({ facts, across }) =>
  html`<dl class=${across ? "facts across" : "facts"}>${facts
    .filter(([, value]) => value !== undefined && value !== null && value !== "")
    .map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;

// Names and values, such as metadata.
export function Pairs({ title, pairs }) {
  const entries = Object.entries(pairs || {}).sort();
  if (!entries.length) return null;
  return html`<section><h2>${title}</h2><${Facts} facts=${entries} /></section>`;
}

export function Tabs({ tabs, at }) {
  const all = useRef();
  useEffect(() => {
    // on a narrow screen it may be out of view
    all.current.querySelector("[aria-current=page]")?.scrollIntoView({ block: "nearest", inline: "center" });
  }, [at]);
  return html`<nav class="tabs" aria-label="Parts of this page" ref=${all}>${tabs.map(
    ([name, to, text]) => html`<a href=${to} aria-current=${name === at ? "page" : null}>${text}</a>`,
  )}</nav>`;
}

// For a button that appends a row to a form. rows: their CSS selector. add: appends one.
// The result is [a ref for an element around the rows, a click handler that also moves the focus to the new row].
export function useAddRow(rows, add) {
  const around = useRef(null);
  const isAdded = useRef(false);
  useLayoutEffect(() => {
    if (isAdded.current) [...around.current.querySelectorAll(rows)].at(-1)?.querySelector("input, select").focus();
    isAdded.current = false;
  });
  const onClick = () => {
    isAdded.current = true;
    add();
  };
  return [around, onClick];
}
