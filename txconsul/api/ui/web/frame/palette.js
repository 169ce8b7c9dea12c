// The command palette: finds a page, a service, a tag, an instance, a node, a key or a datacenter by name.
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../vendor/preact-htm.js";
import { Icon } from "../icons.js";
import { KINDS, bestOf, forgetLists, indexed, readFirstAllowed } from "./palette_search.js";
import { plural } from "../parts.js";
import { go } from "../router.js";
import { loadStyles } from "../styles.js";

await loadStyles("palette");

const PAUSE_MS = 300;

// {items, texts} or {error}; null if it is not needed. While it is read, it has isPending, and what the former search
// has found. earlier: the lists of the kinds before it.
function useList(kind, dc, search, earlier) {
  const paths = kind.paths?.(dc, search, earlier) || [];
  const key = paths.join(" ");
  const [list, setList] = useState({});
  const pending = useMemo(() => ({ ...list, isPending: true }), [list]);
  useEffect(() => {
    let current = true;
    const read = () => key && readFirstAllowed(kind, paths).then((found) => current && setList({ ...found, key }));
    const timer = setTimeout(read, kind.isCostly ? PAUSE_MS : 0);
    return () => {
      clearTimeout(timer);
      current = false;
    };
  }, [key]);
  if (kind.items) return indexed(kind, kind.items(dc));
  if (!key) return null;
  return list.key === key ? list : pending;
}

function groupOf(kind, list, dc, search) {
  const { best, count } = bestOf(list, search.toLowerCase().split(/\s+/));
  const options = best.map(({ item }) => kind.describe(dc, item));
  if (count > best.length && kind.all) {
    const name = `Show all ${count.toLocaleString("en")} ${kind.title.toLowerCase()}`;
    options.push({ name, isMore: true, to: `${kind.all(dc)}?filter=${encodeURIComponent(search)}` });
  }
  return { kind, options, count, score: Math.floor(best[0]?.score) };
}

// The kind with the best match comes first. Without a search, there are the pages.
function groupsOf(lists, dc, search) {
  if (!search) return [{ kind: KINDS[0], options: lists[0].items, count: lists[0].items.length, score: 0 }];
  return KINDS.flatMap((kind, i) => (lists[i]?.items ? [groupOf(kind, lists[i], dc, search)] : []))
    .filter((group) => group.count)
    .sort((a, b) => a.score - b.score);
}

// Whether no pending list can change the first option. Only an earlier kind can come before a whole name.
function isFirstFinal(lists, [first]) {
  const rivals = first.score === 0 ? lists.slice(0, KINDS.indexOf(first.kind) + 1) : lists;
  return !rivals.some((list) => list?.isPending);
}

// How many were found, and what has not been searched.
function summaryOf(lists, groups, search) {
  if (!search) return "Type to find a service, a tag, an instance, a node or a key.";
  const count = groups.reduce((sum, group) => sum + group.count, 0);
  const gaps = KINDS.map(({ title, unsearched }, i) => {
    if (!lists[i]) return unsearched;
    if (lists[i].isPending) return `${title} are being read.`;
    return lists[i].error && `${title} cannot be searched: ${lists[i].error.message.replace(/\.$/, "")}.`;
  });
  return [`${plural(count, "result")}.`, ...gaps].filter(Boolean).join(" ");
}

function Marked({ text, search }) {
  const word = search.toLowerCase().split(/\s+/)[0];
  const at = word ? text.toLowerCase().indexOf(word) : -1;
  if (at < 0) return text;
  return html`${text.slice(0, at)}<mark>${text.slice(at, at + word.length)}</mark>${text.slice(at + word.length)}`;
}

const Option = ({ id, option, search, isActive, onPoint, onChoose }) => html`<div role="option" id=${id}
  class=${option.isMore ? "more" : ""} aria-selected=${isActive} onPointerMove=${onPoint} onClick=${onChoose}>
  <${Icon} name=${option.icon} /><span><${Marked} text=${option.name} search=${option.isMore ? "" : search} /></span>
  ${option.note && html`<small>${option.note}</small>`}</div>`;

// typed: {text, isEntered}: what was typed before the palette was shown, and whether Enter came last.
export function Palette({ dc, typed, onClose }) {
  const dialog = useRef();
  const [text, setText] = useState(typed.text);
  const [chosen, setChosen] = useState(null); // by its address, since results that arrive later move it
  const [isEntered, setEntered] = useState(typed.isEntered); // it then opens the first option, once that is final
  const search = text.trim();
  const lists = [];
  for (const kind of KINDS) lists.push(useList(kind, dc, search, lists));
  const groups = useMemo(() => groupsOf(lists, dc, search), [search, ...lists.slice(1)]);
  const options = groups.flatMap((group) => group.options);
  const active = options.find((option) => option.to === chosen) || options[0];
  const idOf = (option) => `palette-option-${options.indexOf(option)}`;
  useLayoutEffect(() => {
    dialog.current.showModal();
    return forgetLists;
  }, []);
  useEffect(() => {
    dialog.current.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" });
  }, [active?.to]);

  const choose = (option) => {
    dialog.current.close();
    onClose(); // the event comes a frame later, when the palette may have been opened again
    go(option.to);
  };
  const entered = isEntered && active && isFirstFinal(lists, groups) && options[0];
  useLayoutEffect(() => {
    if (entered) choose(entered);
  }, [entered?.to]);
  const onKeyDown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.isComposing || (!step && event.key !== "Enter")) return;
    event.preventDefault();
    if (!step && active?.to === chosen) return choose(active);
    setEntered(!step);
    if (step && active) setChosen(options.at((options.indexOf(active) + step) % options.length).to);
  };
  const onInput = (event) => {
    setText(event.target.value);
    setChosen(null);
    setEntered(false);
  };
  const row = (option) => html`<${Option} key=${option.to} id=${idOf(option)} option=${option} search=${search}
    isActive=${option === active} onPoint=${() => setChosen(option.to)} onChoose=${() => choose(option)} />`;
  const section = ({ kind: { title }, options }) => html`<div role="group" aria-label=${title} key=${title}>
    <div class="title" aria-hidden="true">${title}</div>${options.map(row)}</div>`;

  return html`<dialog ref=${dialog} class="palette" aria-label="Search" onClose=${(event) => event.target.isConnected && onClose()}
    onClick=${(event) => event.target === dialog.current && dialog.current.close()}>
    <input role="combobox" aria-label=${`Search ${dc}`} placeholder=${`Search ${dc}`} autocomplete="off"
      autocapitalize="off" spellcheck=${false} aria-autocomplete="list" aria-controls="palette-options"
      aria-expanded=${Boolean(active)} aria-activedescendant=${active && idOf(active)}
      value=${text} onInput=${onInput} onKeyDown=${onKeyDown} />
    <div id="palette-options" role="listbox" aria-label="Results" hidden=${!active}>${groups.map(section)}</div>
    <footer><span role="status">${summaryOf(lists, groups, search)}</span>
      <span class="keys" aria-hidden="true"><kbd>↑↓</kbd> move <kbd>Enter</kbd> open <kbd>Esc</kbd> close</span></footer>
  </dialog>`;
}
