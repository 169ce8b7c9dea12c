// What a form shows when somebody else has changed the thing that it edits.
import { html, useEffect, useRef } from "./vendor/preact-htm.js";

// children: say what saving does now.
export const DeletedNote = ({ onDiscard, children }) => html`<div class="note warning" role="alert">
  <span>${children}</span><button type="button" onClick=${onDiscard}>Discard my changes</button></div>`;

// keep, discard: the texts of the buttons. Without onKeep, what the user has typed cannot be saved.
// children: show the other change.
export function ConflictNote({ title, keep, discard, onKeep, onDiscard, children }) {
  const note = useRef();
  useEffect(() => {
    note.current.scrollIntoView({ block: "nearest" });
  }, []);
  return html`<div class="note warning conflict" role="alert" tabindex="-1" ref=${note}><h2>${title}</h2>
    <p>Nothing was saved. What you have typed is still below.</p>${children}
    <div class="actions"><button type="button" onClick=${onDiscard}>${discard || "Discard my changes"}</button>
      ${onKeep && html`<button type="button" onClick=${onKeep}>${keep || "Keep my changes"}</button>`}</div></div>`;
}
