// A secret that is hidden until the user wants to see it.
import { html, useState } from "../../vendor/preact-htm.js";
import { Copy } from "../../copy.js";

export function Secret({ secret }) {
  const [shown, show] = useState(false);
  return html`<span class="secret"><code>${shown ? secret : "•".repeat(12)}</code>
    <button type="button" class="small" onClick=${() => show(!shown)}>${shown ? "Hide" : "Show"}</button>
    <${Copy} text=${secret} kind="small" /></span>`;
}
