// A list of options that does nothing before the user has chosen one, by Enter or a click.
// In a plain select, each arrow or letter is a choice. Use that only if the opposite arrow takes everything back.
import { html, useRef, useState } from "./vendor/preact-htm.js";

// onChoose: gets the value. isField: leaving it chooses too, as in other fields of a form.
// Further properties go to the select.
export function Select({ value, onChoose, isField, children, ...more }) {
  const [movedTo, setMovedTo] = useState(null);
  const usesKeys = useRef(false);
  const cancel = () => {
    usesKeys.current = false;
    setMovedTo(null);
  };
  const choose = ({ target }) => {
    cancel();
    onChoose(target.value);
  };
  const hasMoved = ({ target }) => usesKeys.current && target.selectedIndex >= 0 && target.value !== value;
  const chooseIfMoved = (event) => hasMoved(event) && choose(event);
  const onKeyDown = (event) => {
    usesKeys.current = true;
    if (event.key !== "Enter" || !hasMoved(event)) return;
    event.preventDefault();
    choose(event);
  };
  // An open list keeps its keys to itself, and reports a change also for Escape. Only the key's release tells.
  const onKeyUp = (event) => {
    if (event.key === "Escape") cancel();
    else if (event.key === "Enter") chooseIfMoved(event);
  };
  const onChange = (event) => (usesKeys.current ? setMovedTo(event.target.value) : choose(event));
  const onBlur = (event) => {
    if (isField) chooseIfMoved(event);
    cancel();
  };
  return html`<select value=${movedTo ?? value} onChange=${onChange} onKeyDown=${onKeyDown} onKeyUp=${onKeyUp}
    onPointerDown=${cancel} onClick=${chooseIfMoved} onBlur=${onBlur} ...${more}>${children}</select>`;
}
