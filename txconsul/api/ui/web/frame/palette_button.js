// What opens the command palette: a button, and Ctrl-K or Cmd-K. The palette is loaded when it is first opened.
import { html, useEffect } from "../vendor/preact-htm.js";
import { Modal } from "../dialog.js";
import { Lazy } from "../lazy.js";
import { Signal, useSignal } from "../signal.js";

const SHORTCUT = /Mac|iPhone|iPad/.test(navigator.platform) ? "⌘K" : "Ctrl K";

const isOpen = new Signal(false);
const typed = { text: "", isEntered: false }; // while the palette is loading

function open() {
  Object.assign(typed, { text: "", isEntered: false });
  isOpen.set(true);
}

function onKey(event) {
  const isCommand = event.ctrlKey || event.metaKey;
  const dialog = document.querySelector("dialog[open]");
  if (isCommand && event.key?.toLowerCase() === "k" && !event.shiftKey && !event.altKey) {
    event.preventDefault();
    if (isOpen.value) dialog ? dialog.close() : isOpen.set(false);
    else if (!dialog) open();
  } else if (isOpen.value && !dialog && !isCommand && /^(.|Backspace|Enter)$/.test(event.key)) {
    event.preventDefault();
    typed.isEntered = event.key === "Enter";
    if (!typed.isEntered) typed.text = event.key === "Backspace" ? typed.text.slice(0, -1) : typed.text + event.key;
  }
}

export const PaletteButton = () => html`<button class="palette-button" aria-label="Search everything"
  aria-haspopup="dialog" aria-keyshortcuts="Control+K Meta+K" onClick=${open}>
  <svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><path d="M9 14.5a5.5 5.5 0 1 0-.01 0M13 13l4 4" /></svg>
  Search<kbd aria-hidden="true" data-keys=${SHORTCUT}></kbd></button>`;

export function PaletteIfOpen({ dc }) {
  useEffect(() => {
    addEventListener("keydown", onKey, { capture: true });
    return () => removeEventListener("keydown", onKey, { capture: true });
  }, []);
  if (!useSignal(isOpen)) return null;
  const onClose = () => isOpen.set(false);
  return html`<${Lazy} module="./frame/palette.js" component="Palette" properties=${{ dc, typed, onClose }}
    frame=${(note) => html`<${Modal} label="Search" onClose=${onClose}>${note}<//>`} />`;
}
