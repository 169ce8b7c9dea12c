// Questions and short notes.
import { html, useLayoutEffect, useRef, useState } from "./vendor/preact-htm.js";
import { writeWarning } from "./data/api.js";
import { openLogin, tokenIsGone } from "./data/token.js";
import { hasLeftPage, useRoute } from "./router.js";
import { useSignal } from "./signal.js";

let showQuestion = () => {};
let showNote = () => {};

// Ask before something is done that cannot be undone. Resolves to true if the user agrees.
// details: elements below the text.
export const askToConfirm = (title, text, action, details) =>
  new Promise((answer) => (hasLeftPage() ? answer(false) : showQuestion({ title, text, details, action, answer })));

export const notify = (text, kind = "passing") => showNote({ text, kind });

export const messageOf = (error) => error.message;

// Do something, and say what went wrong.
export async function attempt(action) {
  try {
    return await action();
  } catch (error) {
    notify(messageOf(error), "critical");
    return undefined;
  }
}

// A dialog covers the banner that says the same.
const TokenIsGone = () =>
  useSignal(tokenIsGone) &&
  html`<div class="note critical"><span>Your token is no longer valid.</span>
    <button onClick=${openLogin}>Log in</button></div>`;

export function Modal({ onClose, children, label, isLogin }) {
  const dialog = useRef();
  useLayoutEffect(() => {
    const element = dialog.current;
    element.showModal();
    return () => element.close(); // gives the focus back, which its removal alone does not
  }, []);
  return html`<dialog ref=${dialog} aria-label=${label} onClose=${(event) => event.target.isConnected && onClose()}>
    ${!isLogin && html`<${TokenIsGone} />`}${children}</dialog>`;
}

function Question({ title, text, details, action, end }) {
  const submit = (event) => {
    event.preventDefault();
    end(true);
  };
  return html`<${Modal} label=${title} onClose=${() => end(false)}>
    <form method="post" onSubmit=${submit}>
    <h2>${title}</h2>${text && html`<p>${text}</p>`}${details}
    <div class="actions"><button type="button" onClick=${() => end(false)}>Cancel</button>
      <button class="danger strong">${action}</button></div></form><//>`;
}

// A note stays until the user goes on, however slowly they read. With "stays", until the user leaves the page.
function Note({ text, kind, stays, onClose }) {
  const page = useRef(null); // it is known at the user's next input, since an action may go to another page by itself
  const route = useRoute();
  useLayoutEffect(() => {
    const listeners = new AbortController();
    const on = (type, listener) => addEventListener(type, listener, { capture: true, signal: listeners.signal });
    for (const type of ["keydown", "pointerdown"]) on(type, () => (page.current ??= location.pathname));
    for (const type of stays ? ["popstate"] : ["popstate", "pointerdown", "click"]) on(type, onClose); // keys click too
    return () => listeners.abort();
  }, []);
  useLayoutEffect(() => {
    if (page.current && page.current !== location.pathname) onClose();
  }, [route]);
  return html`<div class=${`note ${kind}`}><span>${text}</span>
    <button aria-label="Close" onClick=${onClose}>×</button></div>`;
}

export function Dialogs() {
  const warning = useSignal(writeWarning); // it has a note of its own, which the note of the success does not replace
  const [question, setQuestion] = useState(null);
  const [note, setNote] = useState(null);
  showQuestion = setQuestion;
  showNote = setNote;
  return html`
    ${
      question &&
      html`<${Question} ...${question} end=${(answer) => {
        question.answer(answer);
        setQuestion(null);
      }} />`
    }
    <div class="notes" role="status">
      ${warning && html`<${Note} key=${warning} text=${warning} kind="warning" stays onClose=${() => writeWarning.set("")} />`}
      ${note && html`<${Note} key=${note} ...${note} stays=${note.kind === "critical"} onClose=${() => setNote(null)} />`}</div>`;
}
