// Times and durations in words.
import { html, useEffect, useState } from "./vendor/preact-htm.js";
import { now } from "./data/clock.js";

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

// A time that a request takes: "0.4 ms", "12 ms", "2.5 s".
export function briefly(milliseconds) {
  if (milliseconds >= SECOND_MS) return `${(milliseconds / SECOND_MS).toFixed(1)} s`;
  if (milliseconds < 0.1) return "< 0.1 ms";
  return `${milliseconds.toFixed(milliseconds < 10 ? 1 : 0)} ms`;
}

const API_UNITS = { h: "h", m: "min", s: "s", ms: "ms" };

// A duration of the API in the same units, and not rounded: "1h30m0s" is "1 h 30 min".
export function exactDuration(text) {
  if (!/^([\d.]+(ms|[hms]))+$/.test(text)) return text;
  const parts = [...text.matchAll(/([\d.]+)(ms|[hms])/g)].filter(([, count]) => Number(count) > 0);
  return parts.map(([, count, unit]) => `${count} ${API_UNITS[unit]}`).join(" ") || "0 s";
}

const API_SECONDS = { h: 3600, m: 60, s: 1, ms: 0.001 };

// Twice a duration of the API, in the same form: "1m30s" gives "0h3m0s".
export function doubled(text) {
  const parts = [...text.matchAll(/([\d.]+)(ms|[hms])/g)];
  const seconds = Math.round(parts.reduce((sum, [, count, unit]) => sum + 2 * count * API_SECONDS[unit], 0));
  return `${Math.floor(seconds / 3600)}h${Math.floor(seconds / 60) % 60}m${seconds % 60}s`;
}

const twoDigits = (numbers) => numbers.map((number) => String(number).padStart(2, "0"));

// "19:39:49" and "2025-12-26 19:39:49", in the browser's time zone.
export const timeOfDay = (date) => twoDigits([date.getHours(), date.getMinutes(), date.getSeconds()]).join(":");
export const dateAndTime = (date) =>
  `${twoDigits([date.getFullYear(), date.getMonth() + 1, date.getDate()]).join("-")} ${timeOfDay(date)}`;

export const hourAndMinute = (date) => timeOfDay(date).slice(0, 5);

// time: text of RFC 3339, or milliseconds. Null if it is absent, or the zero time of the API.
export function dateOf(time) {
  const date = new Date(time || 0);
  return date.getTime() > 0 ? date : null;
}

// A time that follows the agent's clock. words: gives the text for the seconds that have passed since.
export function Relative({ time, words }) {
  const [, setNow] = useState(0);
  const date = dateOf(time);
  const passed = date ? (now() - date) / SECOND_MS : Infinity;
  useEffect(() => {
    const timer = setTimeout(() => setNow(Date.now()), Math.abs(passed) < 150 ? SECOND_MS : 30 * SECOND_MS);
    return () => clearTimeout(timer);
  });
  if (!date) return "not known";
  return html`<time datetime=${date.toISOString()} title=${dateAndTime(date)}>${words(passed)}</time>`;
}

const ago = (passed) => (passed < JUST_NOW_SECONDS ? "just now" : `${duration(passed)} ago`);

// "5 min ago", or "just now"
export const Ago = ({ time }) => html`<${Relative} time=${time} words=${ago} />`;

// "5 min", as in "failing for 5 min"
export const Elapsed = ({ time }) => html`<${Relative} time=${time} words=${duration} />`;

// "in 5 min", or "5 min ago" once it has passed
export const Until = ({ time }) => html`<${Relative} time=${time}
  words=${(passed) => (passed < 0 ? `in ${duration(-passed)}` : ago(passed))} />`;
