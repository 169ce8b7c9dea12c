// What a form shows when somebody else has changed the thing that it edits.
import { html, useEffect, useRef } from "../../vendor/preact-htm.js";

// keep: the text of the button that goes on with what the user has typed.
export function ConflictNote({ title, keep, onKeep, onDiscard, children }) {
  const note = useRef();
  useEffect(() => {
    note.current.scrollIntoView({ block: "nearest" });
  }, []);
  return html`<div class="mesh-conflict warning" role="alert" ref=${note}><h2>${title}</h2>
    <p>Nothing was saved. What you have typed is still below.</p>${children}
    <div class="actions"><button type="button" onClick=${onDiscard}>Discard my changes</button>
      <button type="button" onClick=${onKeep}>${keep}</button></div></div>`;
}
