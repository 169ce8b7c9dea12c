// A list of options that does nothing before the user has chosen one, by Enter or a click.
// In a plain select, each arrow or letter is a choice. Use that only if the opposite arrow takes everything back.
import { html, useRef, useState } from "./vendor/preact-htm.js";

// Where Chromium draws the open list itself, it reports a change also for Escape, but no click.
// The lists of other browsers and systems may report a choice without a click.
const CLICKS_FOR_CHOICE = /Chrome\//.test(navigator.userAgent) && !/Macintosh|Android/.test(navigator.userAgent);

// onChoose: gets the value. isField: leaving it chooses too, as in other fields of a form.
// Further properties go to the select.
export function Select({ value, onChoose, isField, children, ...more }) {
  const [movedTo, setMovedTo] = useState(null);
  const awaitsChoice = useRef(false); // a change then only moves
  const cancel = () => {
    awaitsChoice.current = false;
    setMovedTo(null);
  };
  const choose = ({ target }) => {
    cancel();
    onChoose(target.value);
  };
  const hasMoved = ({ target }) => awaitsChoice.current && target.selectedIndex >= 0 && target.value !== value;
  const chooseIfMoved = (event) => hasMoved(event) && choose(event);
  const onKeyDown = (event) => {
    awaitsChoice.current = true;
    if (event.key !== "Enter" || !hasMoved(event)) return;
    event.preventDefault();
    choose(event);
  };
  const onPointerDown = () => {
    cancel();
    awaitsChoice.current = CLICKS_FOR_CHOICE;
  };
  // An open list keeps its keys to itself, and at most their release arrives here. Chromium reports Enter and Tab
  // there as a click, and a real keyboard's Enter has no release. So both keys choose.
  const onKeyUp = (event) => {
    if (event.key === "Escape") cancel();
    else if (event.key === "Enter") chooseIfMoved(event);
  };
  const onChange = (event) => (awaitsChoice.current ? setMovedTo(event.target.value) : choose(event));
  const onBlur = (event) => {
    if (isField) chooseIfMoved(event);
    cancel();
  };
  return html`<select value=${movedTo ?? value} onChange=${onChange} onKeyDown=${onKeyDown} onKeyUp=${onKeyUp}
    onPointerDown=${onPointerDown} onClick=${chooseIfMoved} onBlur=${onBlur}
    ...${more}>${children}</select>`;
}
