// A secret that is hidden until the user wants to see it.
import { html, useState } from "../../vendor/preact-htm.js";
import { attempt, notify } from "../../dialog.js";

// Browsers have a clipboard only for pages from HTTPS or localhost.
export function Copy({ text }) {
  const copy = () => attempt(() => navigator.clipboard.writeText(text).then(() => notify("Copied.")));
  return navigator.clipboard ? html`<button type="button" onClick=${copy}>Copy</button>` : null;
}

export function Secret({ secret }) {
  const [shown, show] = useState(false);
  return html`<span class="secret"><code>${shown ? secret : "•".repeat(12)}</code>
    <button type="button" onClick=${() => show(!shown)}>${shown ? "Hide" : "Show"}</button><${Copy} text=${secret} /></span>`;
}
