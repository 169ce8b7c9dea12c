// What several pages of keys are made of.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { bytesOf } from "../../data/api.js";
import { LANGUAGES, languageOf, problemOf } from "../../text/languages.js";
import { keyAddress } from "../../router.js";
import { Relative, duration } from "../../time.js";
import { textOf } from "./key_requests.js";

// The renewal of a key wakes no blocking query, so its time of expiry is polled.
export const EXPIRY_POLL_SECONDS = 3;
const BYTES_IN_LINE = 16;
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

export const parentOf = (path) => path.slice(0, path.replace(/\/$/, "").lastIndexOf("/") + 1);
export const historyAddress = (dc, key) => `${keyAddress(dc, key, "edit")}?tab=history`;
export const sizeOf = (value) => (value ? (value.replace(/=+$/, "").length * 3) >> 2 : 0);

// Why no new key may have a name; empty if it may. Commands remove a first slash, and browsers resolve the dots.
export function problemOfName(key) {
  if (key.startsWith("/")) return "A name cannot begin with a slash: commands such as kv get would not find the key.";
  return key.split("/").some((part) => part === "." || part === "..") ? "No part of a name can be . or .. alone." : "";
}

// [[text, address], ...] of the folders above a key or folder.
export function trailOf(dc, path) {
  const trail = [["Key/Value", keyAddress(dc, "")]];
  const above = parentOf(path);
  for (let end = above.indexOf("/"); end >= 0; end = above.indexOf("/", end + 1)) {
    trail.push([above.slice(0, end).split("/").pop() || "/", keyAddress(dc, above.slice(0, end + 1))]);
  }
  return trail;
}

export function hexOf(bytes) {
  let lines = "";
  for (let start = 0; start < bytes.length; start += BYTES_IN_LINE) {
    lines += `${Array.from(bytes.subarray(start, start + BYTES_IN_LINE), (byte) => HEX[byte]).join(" ")}\n`;
  }
  return lines;
}

// Two values in base64 as the texts for a Diff. If one is no text, both are shown in hexadecimal.
export function comparable(...values) {
  const texts = values.map(textOf);
  const [before, after] = texts.includes(null) ? values.map((value) => hexOf(bytesOf(value))) : texts;
  return { before, after };
}

// time: in milliseconds. A key may have been renewed when its time has passed, so it is never called expired.
export const Expiry = ({ time }) => html`<${Relative} time=${time}
  words=${(passed) => (passed > -1 ? "expires now" : `expires in ${duration(-passed)}`)} />`;

// The field of a value. name: of the key, which tells the language of a new text.
export function Value({ name, text, onChange, readonly }) {
  const [chosen, choose] = useState("");
  const [problem, setProblem] = useState("");
  const language = chosen || languageOf(name, text);
  useEffect(() => {
    let current = true;
    problemOf(language, text).then((error) => current && setProblem(error));
    return () => {
      current = false;
    };
  }, [language, text]);
  const rows = Math.max(8, text.split("\n", 23).length + 1);
  const verdict = language === "text" || !text ? "" : problem || "valid";
  return html`<label class="field">Value
      <textarea spellcheck=${false} readonly=${readonly} rows=${rows} value=${text}
        onInput=${(event) => onChange(event.target.value)}></textarea></label>
    <div class="checked"><select aria-label="Language" value=${language}
      onChange=${(event) => choose(event.target.value)}>
        ${LANGUAGES.map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select>
      <span class=${problem ? "problem" : "soft"} role="status">${verdict}</span></div>`;
}
