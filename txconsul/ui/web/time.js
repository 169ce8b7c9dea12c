// Times and durations in words.
import { html, useEffect, useState } from "./vendor/preact-htm.js";
import { now } from "./clock.js";

const UNITS = [
  [365 * 86400, "years"],
  [86400, "d"],
  [3600, "h"],
  [60, "min"],
];
const SECOND_MS = 1000;
const JUST_NOW_SECONDS = 5; // so that the age of what is polled does not flicker

// "45 s", "12 min", "3 h", "9 d", "4 years". Below two of a unit, the next smaller unit is used.
export function duration(seconds) {
  const [length, unit] = UNITS.find(([length]) => seconds >= 2 * length) || [1, "s"];
  return `${Math.floor(Math.max(seconds, 0) / length).toLocaleString("en")} ${unit}`;
}

// time: text of RFC 3339, or milliseconds. Null if it is absent, or the zero time of the API.
export function dateOf(time) {
  const date = new Date(time || 0);
  return date.getTime() > 0 ? date : null;
}

// A time that follows the agent's clock. words: gives the text for the seconds that have passed since.
function Relative({ time, words }) {
  const [, setNow] = useState(0);
  const date = dateOf(time);
  const passed = date ? (now() - date) / SECOND_MS : Infinity;
  useEffect(() => {
    const timer = setTimeout(() => setNow(Date.now()), Math.abs(passed) < 150 ? SECOND_MS : 30 * SECOND_MS);
    return () => clearTimeout(timer);
  });
  if (!date) return "not known";
  return html`<time datetime=${date.toISOString()} title=${date.toLocaleString()}>${words(passed)}</time>`;
}

const ago = (passed) => (passed < JUST_NOW_SECONDS ? "just now" : `${duration(passed)} ago`);

// "5 min ago", or "just now"
export const Ago = ({ time }) => html`<${Relative} time=${time} words=${ago} />`;

// "5 min", as in "failing for 5 min"
export const Elapsed = ({ time }) => html`<${Relative} time=${time} words=${duration} />`;

// "in 5 min", or "5 min ago" once it has passed
export const Until = ({ time }) => html`<${Relative} time=${time}
  words=${(passed) => (passed < 0 ? `in ${duration(-passed)}` : ago(passed))} />`;
