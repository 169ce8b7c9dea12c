// Texts that can be copied with a button.
import { html } from "./vendor/preact-htm.js";
import { notify } from "./dialog.js";

// Browsers have navigator.clipboard only for pages from HTTPS or localhost.
function copyWithoutClipboard(text) {
  const fill = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const copied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  return copied;
}

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    if (!copyWithoutClipboard(text)) return notify("The browser refuses to copy. Select the text instead.", "warning");
  }
  notify("Copied.");
}

// label: for screen readers. kind: the button's class.
export const Copy = ({ text, label, kind }) =>
  html`<button type="button" class=${kind} aria-label=${label} onClick=${() => copy(text)}>Copy</button>`;

export const Command = ({ text }) =>
  html`<div class="command"><code>${text}</code><${Copy} text=${text} label=${`Copy ${text}`} kind="small" /></div>`;
