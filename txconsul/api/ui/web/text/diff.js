// The difference between two texts, and the question that shows it before something is saved.
import { html, render, useMemo, useState } from "../vendor/preact-htm.js";
import { changedWords, endOf, linesOf, runsOf, withoutEnd } from "./compare.js";
import { Modal, messageOf } from "../dialog.js";
import { plural } from "../parts.js";
import { hasLeftPage } from "../router.js";
import { loadStyles } from "../styles.js";

const CONTEXT = 3; // unchanged lines beside a change
const ROWS_STEP = 300; // that are shown at first, and added on request
const CHARACTERS_BESIDE = 120; // of a long unchanged part of a line, on each side
const CHARACTERS_STEP = 4000; // of a long changed part
const END_NAMES = { "\r\n": "CRLF", "\n": "LF", "\r": "CR", "": "no line end" };
const SIGNS = { removed: "−", added: "+" };
// Control characters, a byte order mark, and others that have no width or look like a space.
const INVISIBLE = /[\0-\x08\x0b-\x1f\x7f-\xa0\xad\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

await loadStyles("diff");

const codeOf = (character) => `<U+${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}>`;
const visible = (text) => text.replace(INVISIBLE, codeOf);

// A part of a line. Of a long one, the middle is folded.
function Part({ text, beside }) {
  const [more, setMore] = useState(0);
  const hidden = text.length - 2 * beside - more;
  if (hidden < CHARACTERS_BESIDE) return visible(text);
  const unfold = () => setMore(2 * more + CHARACTERS_STEP);
  return html`${visible(text.slice(0, beside + more))}<button type="button" class="diff-more" onClick=${unfold}>
    ${plural(hidden, "more character")}</button>${visible(text.slice(-beside))}`;
}

// other: the line that it replaces, or that replaces it.
function ChangedText({ kind, line, other }) {
  const [side, Mark] = kind === "added" ? ["after", "ins"] : ["before", "del"];
  const parts = useMemo(() => {
    if (other === undefined) return [];
    const [before, after] = kind === "added" ? [other, line] : [line, other];
    return changedWords(withoutEnd(before), withoutEnd(after));
  }, [kind, line, other]);
  const alike = parts.some((part) => part.same && part.before.trim()) || !withoutEnd(line).trim();
  const partOf = (part) =>
    part.same
      ? html`<${Part} text=${part[side]} beside=${CHARACTERS_BESIDE} />`
      : part[side] && html`<${Mark}><${Part} text=${part[side]} beside=${CHARACTERS_STEP / 8} /><//>`;
  const words = alike ? parts.map(partOf) : html`<${Part} text=${withoutEnd(line)} beside=${CHARACTERS_STEP / 8} />`;
  const endDiffers = other !== undefined && endOf(line) !== endOf(other);
  return html`${words}${endDiffers && html`<${Mark} class="diff-end">${END_NAMES[endOf(line)]}<//>`}`;
}

function Line({ kind, line, other, numbers }) {
  const text = kind
    ? html`<${ChangedText} kind=${kind} line=${line} other=${other} />`
    : html`<${Part} text=${withoutEnd(line)} beside=${CHARACTERS_BESIDE} />`;
  return html`<tr class=${kind}>${numbers.map((number) => html`<td class="diff-number">${number}</td>`)}
    <td class="diff-sign">${kind && html`<span role="img" aria-label=${kind}>${SIGNS[kind]}</span>`}</td>
    <td class="diff-text">${text}</td></tr>`;
}

// The rows of unchanged lines. opened: how many more of them the user wants to see.
function* sameRows(run, { first, last, opened, open }) {
  const head = (first ? 0 : CONTEXT) + opened;
  const hidden = run.after.length - head - (last ? 0 : CONTEXT);
  for (let i = 0; i < run.after.length; i++) {
    if (i === head && hidden > 1) {
      yield html`<tr class="diff-fold" key=${`fold ${run.afterStart}`}><td colspan="4">
        <button type="button" onClick=${open}>${plural(hidden, "unchanged line")}</button></td></tr>`;
      i += hidden - 1;
    } else {
      const numbers = [run.beforeStart + i + 1, run.afterStart + i + 1];
      yield html`<${Line} key=${`${numbers}`} line=${run.after[i]} numbers=${numbers} />`;
    }
  }
}

// In a long change, old and new lines alternate in groups, so that the first rows show both.
function* changedRows({ before, after, beforeStart, afterStart }) {
  const group = ROWS_STEP / 6;
  for (let start = 0; start < Math.max(before.length, after.length); start += group) {
    for (let i = start; i < Math.min(start + group, before.length); i++) {
      const numbers = [beforeStart + i + 1, ""];
      yield html`<${Line} key=${`${numbers}`} kind="removed" line=${before[i]} other=${after[i]} numbers=${numbers} />`;
    }
    for (let i = start; i < Math.min(start + group, after.length); i++) {
      const numbers = ["", afterStart + i + 1];
      yield html`<${Line} key=${`${numbers}`} kind="added" line=${after[i]} other=${before[i]} numbers=${numbers} />`;
    }
  }
}

function* rowsOf(runs, opened, setOpened) {
  for (const [i, run] of runs.entries()) {
    const open = () => setOpened({ ...opened, [i]: (opened[i] || 0) + ROWS_STEP });
    const place = { first: i === 0, last: i === runs.length - 1, opened: opened[i] || 0, open };
    yield* run.same ? sameRows(run, place) : changedRows(run);
  }
}

function Table({ runs, label }) {
  const [count, setCount] = useState(ROWS_STEP);
  const [opened, setOpened] = useState({});
  const wanted = Object.values(opened).reduce((sum, lines) => sum + lines, count);
  const rows = [];
  for (const row of rowsOf(runs, opened, setOpened)) if (rows.push(row) > wanted) break;
  return html`<div class="diff-lines" tabindex="0" role="group" aria-label=${label}><table>
    <thead><tr><th>Old line</th><th>New line</th><th>Change</th><th>Text</th></tr></thead>
    <tbody>${rows.slice(0, wanted)}${
      rows.length > wanted &&
      html`<tr class="diff-fold"><td colspan="4">
        <button type="button" onClick=${() => setCount(count + ROWS_STEP)}>Show more of the difference</button></td></tr>`
    }</tbody></table></div>`;
}

// before, after: texts. label: what is compared, such as "Stored → yours".
export function Diff({ before, after, label = "Changes" }) {
  const runs = useMemo(() => runsOf(linesOf(before), linesOf(after)), [before, after]);
  const changed = (side) => runs.reduce((sum, run) => sum + (run.same ? 0 : run[side].length), 0);
  const summary =
    before === after
      ? "no difference"
      : `${plural(changed("after"), "line")} added, ${changed("before").toLocaleString("en")} removed`;
  return html`<div class="diff"><div class="diff-head"><strong>${label}</strong><span class="soft">${summary}</span></div>
    ${before !== after && html`<${Table} runs=${runs} label=${label} />`}</div>`;
}

function Review({ title, text, details, before, after, label, action = "Save", save, end }) {
  const [state, setState] = useState({});
  const submit = async (event) => {
    event.preventDefault();
    if (state.busy) return;
    setState({ busy: true });
    try {
      end((await save?.()) !== false);
    } catch (error) {
      setState({ problem: messageOf(error) });
    }
  };
  // While the request is under way, nothing can be cancelled: its result is awaited.
  const cancel = () => state.busy || end(false);
  return html`<${Modal} label=${title} onClose=${() => end(false)}>
    <form class="review" method="post" onSubmit=${submit} onKeyDown=${(event) => state.busy && event.preventDefault()}>
    <h2>${title}</h2>${text && html`<p>${text}</p>`}${details}
    ${before !== undefined && html`<${Diff} before=${before} after=${after} label=${label} />`}
    ${state.problem && html`<p class="problem" role="alert">${state.problem}</p>`}
    <div class="actions"><button type="button" aria-disabled=${state.busy} onClick=${cancel}>Cancel</button>
      <button class="main" autofocus aria-disabled=${state.busy}>${action}</button></div></form><//>`;
}

// Show a difference, and save if the user agrees. Resolves to true if it was saved.
// question: {title, text, details, before, after, label, action, save}. save is asynchronous. What it throws is shown
// in the dialog, which stays open. If it returns false, as after a conflict that the page shows, the dialog closes.
export function reviewThenSave(question) {
  if (hasLeftPage()) return Promise.resolve(false);
  const place = document.body.appendChild(document.createElement("div"));
  return new Promise((answer) => {
    const end = (saved) => {
      render(null, place);
      place.remove();
      answer(saved);
    };
    render(html`<${Review} ...${question} end=${end} />`, place);
  });
}
