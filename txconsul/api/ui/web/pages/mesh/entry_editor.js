// The text of a config entry, with line numbers, and what is wrong with it.
import { html, useEffect, useMemo, useState } from "../../vendor/preact-htm.js";
import { useOutage } from "../../data/connection.js";
import { messageOf } from "../../dialog.js";
import { validate } from "./entry_requests.js";
import { parseExactly } from "./exact_json.js";

const WAIT_MS = 400; // while the user types
const ROWS_MIN = 12;

// As `config write` decides it. Other texts are HCL.
export const isJSON = (text) => text.trimStart().startsWith("{");

function syntaxProblemOf(text) {
  try {
    if (isJSON(text)) parseExactly(text);
    return "";
  } catch (error) {
    return error.message;
  }
}

// {problem, certain}, {checked}, {postponed: reason} or, while it is not known, {}. A problem is not certain if another try may succeed.
// text: null for none.
export function useValidation(dc, text) {
  const [result, setResult] = useState({});
  const outage = useOutage();
  useEffect(() => {
    if (text === null) return undefined;
    const stop = new AbortController();
    const check = async () => {
      const problem = syntaxProblemOf(text);
      if (problem) return { problem, certain: true };
      if (outage) return { postponed: `${outage.title}.` };
      try {
        return { checked: (await validate(dc, text, { signal: stop.signal })).checked };
      } catch (error) {
        if (!error.status) return { postponed: messageOf(error) };
        return { problem: messageOf(error), certain: error.status === 400 || error.status === 403 };
      }
    };
    const timer = setTimeout(async () => {
      const found = await check();
      if (!stop.signal.aborted) setResult({ ...found, text });
    }, WAIT_MS);
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [dc, text, outage?.cause]);
  return result.text === text ? result : {};
}

function Verdict({ validation: { problem, checked, postponed }, idle }) {
  if (postponed) return html`<span class="soft">It cannot be checked now. ${postponed}</span>`;
  if (problem)
    return html`<span class="target-health critical">${problem.replace(/1 error occurred:\s*\* /, "").trim()}</span>`;
  if (checked) return html`<span class="target-health passing">Valid, also together with the other entries.</span>`;
  const unchecked = "The syntax and the fields are valid. These servers check the rest only when it is saved.";
  return html`<span class="soft">${checked === false ? unchecked : idle || "Checking…"}</span>`;
}

// idle: what is said while the text is not validated. children: the buttons, which stay in view with the verdict.
export function Editor({ text, validation, idle, readOnly, onChange, children }) {
  const count = text.split("\n").length;
  const numbers = useMemo(() => Array.from({ length: count }, (_, i) => i + 1).join("\n"), [count]);
  const line = Number(/^(?:line|At) (\d+)/.exec(validation.problem || "")?.[1]);
  return html`<div class="entry-editor"><pre aria-hidden="true">${numbers}</pre>
      ${line > 0 && html`<i style=${{ "--line-number": `${Math.min(line, count)}` }}></i>`}
      <textarea aria-label="Entry" aria-describedby="verdict" aria-invalid=${Boolean(validation.problem)} wrap="off"
        spellcheck=${false} autocapitalize="off" readOnly=${readOnly} rows=${Math.max(count + 1, ROWS_MIN)} value=${text}
        onInput=${(event) => onChange(event.target.value)}></textarea></div>
    <div class="entry-footer"><p id="verdict" role="status"><${Verdict} validation=${validation} idle=${idle} /></p>
      ${children}</div>`;
}
