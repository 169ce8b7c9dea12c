// A list that can be searched, filtered and sorted. What is chosen stands in the address.
import { html, useEffect, useRef, useState } from "./vendor/preact-htm.js";
import { matchCount } from "./parts.js";
import { place, setQuery, useRoute } from "./router.js";
import { Select } from "./select.js";

const STEP = 100; // rows that are added whenever the end of the list comes into view

// The values of a query parameter. Consul's addresses separate several by commas: ?status=critical,warning.
export const valuesOf = (parameter) => (parameter || "").split(",").filter(Boolean);

// An address may have values that are no option. They are shown as one more, so that the choice can be undone.
function withChosen(options, chosen) {
  if (!chosen || options.some(([value]) => value === chosen)) return options;
  const texts = valuesOf(chosen).map((value) => options.find((option) => option[0] === value)?.[1] || value);
  return [...options, [chosen, texts.join(" or ")]];
}

export function Choice({ name, label, options, chosen, choose = (value) => setQuery({ [name]: value }) }) {
  const [[usual]] = options;
  return html`<label><span>${label}</span>
    <${Select} isField value=${chosen || usual} class=${chosen ? "chosen" : ""}
      onChoose=${(value) => choose(value === usual ? "" : value)}>
      ${withChosen(options, chosen).map(([value, text]) => html`<option key=${value} value=${value}>${text}</option>`)}
    <//></label>`;
}

// The properties to which ?searchproperty limits the search; none if it is not limited.
function searchedProperties(query, search) {
  const names = valuesOf(query.searchproperty).filter((name) => Object.hasOwn(search, name));
  return names.length < Object.keys(search).length ? names : [];
}

// choices: [{name, label, options: [[value, text], ...]}]; the first option is the default. search: see select.
// count: how many items they select, for the heading.
export function Filters({ placeholder, choices = [], search = {}, count }) {
  const { query } = useRoute();
  const isUsed = query.filter || choices.some(({ name, test }) => test && query[name]);
  useEffect(() => {
    matchCount.set(isUsed ? count : undefined);
    return () => matchCount.set(undefined);
  }, [isUsed, count]);
  const only = searchedProperties(query, search);
  return html`<div class="find" role="search">
    <div class="search"><input type="search" aria-label=${placeholder} placeholder=${placeholder}
      value=${query.filter || ""}
      aria-keyshortcuts="/" onInput=${(event) => setQuery({ filter: event.target.value })} />
        <kbd aria-hidden="true">/</kbd></div>
    ${
      only.length > 0 &&
      html`<button title="Search everywhere" onClick=${() => setQuery({ searchproperty: "" })}>
        Only in ${only.join(", ")} ×</button>`
    }
    ${choices.map((choice) => html`<${Choice} key=${choice.name} ...${choice} chosen=${query[choice.name]} />`)}</div>`;
}

// The comparison for ?sort=NAME:asc or NAME:desc. The other orders decide between equal items.
function comparison(sort, orders) {
  const [name, direction] = (sort || "").split(":");
  const [usual, ...others] = Object.values(orders);
  const chosen = Object.hasOwn(orders, name) ? orders[name] : null;
  const first = chosen && direction === "desc" ? (a, b) => chosen(b, a) : chosen || usual;
  return (a, b) => others.reduce((result, compare) => result || compare(a, b), first(a, b));
}

// The items that the address asks for, in its order. Pass the same description to Filters.
// choices: those with test(item, value) filter; an item passes if it has one of the values.
// One with isSingle has one value, which may have commas.
// search: {property: item => texts}, by the names of Consul's ?searchproperty.
// orders: {name: compare}, each ascending; the first is the default.
export function select(items, query, { choices = [], search = {}, orders }) {
  let selected = [...items];
  for (const { name, test, isSingle } of choices) {
    const values = isSingle && query[name] ? [query[name]] : valuesOf(query[name]);
    if (test && values.length) selected = selected.filter((item) => values.some((value) => test(item, value)));
  }
  if (query.filter) {
    const only = searchedProperties(query, search);
    const properties = only.length ? only.map((name) => search[name]) : Object.values(search);
    selected = selected.filter((item) => matches(query.filter, ...properties.map((textsOf) => textsOf(item))));
  }
  return orders ? selected.sort(comparison(query.sort, orders)) : selected;
}

const collator = new Intl.Collator("en", { numeric: true });
// A comparison of items by a text. Numbers in it count as numbers: web-2 is before web-10.
export const byText = (textOf) => (a, b) => collator.compare(textOf(a), textOf(b));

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
