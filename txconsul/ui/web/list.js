// A list that can be searched, filtered and sorted. What is chosen stands in the address.
import { html, useEffect, useRef, useState } from "./vendor/preact-htm.js";
import { place, setQuery, useRoute } from "./router.js";

const STEP = 100; // rows that are added whenever the end of the list comes into view

// choices: [{name, label, options: [[value, text], ...]}]; the first option is the default.
export function Filters({ placeholder, choices = [] }) {
  const { query } = useRoute();
  return html`<div class="find" role="search">
    <div class="search"><input type="search" aria-label=${placeholder} placeholder=${placeholder}
      value=${query.filter || ""}
      aria-keyshortcuts="/" onInput=${(event) => setQuery({ filter: event.target.value })} />
        <kbd aria-hidden="true">/</kbd></div>
    ${choices.map(
      ({ name, label, options }) => html`<label key=${name}><span>${label}</span>
      <select value=${query[name] || options[0][0]} class=${query[name] ? "chosen" : ""}
        onChange=${(event) => setQuery({ [name]: event.target.value === options[0][0] ? "" : event.target.value })}>
        ${options.map(([value, text]) => html`<option value=${value}>${text}</option>`)}</select></label>`,
    )}</div>`;
}

// Does one of the texts contain each word of the search?
export function matches(search, ...texts) {
  const words = (search || "").toLowerCase().split(/\s+/).filter(Boolean);
  if (!words.length) return true;
  const whole = texts.flat(2).filter(Boolean).join("\n").toLowerCase();
  return words.every((word) => whole.includes(word));
}

// row: gives the markup of an item. A long list grows while it is scrolled.
export function List({ items, row }) {
  const [count, setCount] = useState(() => Math.max(STEP, history.state?.rows || 0));
  const end = useRef();
  place.rows = count;
  const more = items.length > count;
  useEffect(() => {
    if (!more) return undefined;
    const watcher = new IntersectionObserver(
      (seen) => {
        if (seen.some((entry) => entry.isIntersecting)) setCount((before) => before + STEP);
      },
      { rootMargin: "600px" },
    );
    watcher.observe(end.current);
    return () => watcher.disconnect();
  }, [more, count]);
  return html`<ul class="list">${items.slice(0, count).map(row)}</ul>${more && html`<p class="soft" ref=${end}>…</p>`}`;
}
