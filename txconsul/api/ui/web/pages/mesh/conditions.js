// The conditions of routes and of intentions' permissions, in words. Different conditions never read the same.
import { html } from "../../vendor/preact-htm.js";

// How a header or a query parameter is compared: [field, words, words with Invert].
export const COMPARISONS = [
  ["Exact", "is", "is not"],
  ["Prefix", "starts with", "does not start with"],
  ["Suffix", "ends with", "does not end with"],
  ["Contains", "contains", "does not contain"],
  ["Regex", "matches the regex", "does not match the regex"],
  ["Present", "is present", "is absent"],
];
export const PATHS = [
  ["PathPrefix", "starts with"],
  ["PathExact", "is"],
  ["PathRegex", "matches the regex"],
];

// A long value is broken after dots and slashes, if possible.
export const Value = ({ text = "" }) =>
  html`<code class="match">${text.split(/(?<=[./])/).map((part, i) => [i > 0 && html`<wbr />`, part])}</code>`;
const code = (text) => html`<${Value} text=${text} />`;
const anyCase = (ignored) => (ignored ? ", in any letter case" : "");

// An empty text is a comparison too, while it is typed.
export const comparisonOf = (match) =>
  COMPARISONS.find(([field]) => typeof match[field] === "string") || COMPARISONS.at(-1);

function compared(subject, match) {
  const [field, words, inverted] = comparisonOf(match);
  const value = field !== "Present" && html` ${code(match[field])}`;
  const verb = match.Invert ? html`<strong>${inverted}</strong>` : words;
  return html`${subject} ${code(match.Name)} ${verb}${value}${anyCase(match.IgnoreCase)}`;
}

const claim = ({ Path, Value }) => html` with ${code((Path || []).join("."))} = ${code(Value)}`;
const provider = ({ Name, VerifyClaims }, i) =>
  html`${i > 0 && " or "}${code(Name)}${(VerifyClaims || []).filter(Boolean).map(claim)}`;

// http, jwt: as in a route's match or in a permission. All conditions must be true.
function conditionsOf(http, jwt) {
  const path = ([field, words]) => html`path ${words} ${code(http[field])}${anyCase(http.CaseInsensitive)}`;
  return [
    ...PATHS.filter(([field]) => http[field]).map(path),
    ...(http.Methods?.length ? [html`method is ${http.Methods.map((name, i) => [i > 0 && " or ", code(name)])}`] : []),
    ...(http.Header || []).map((header) => compared("header", header)),
    ...(http.QueryParam || []).map((parameter) => compared("query parameter", parameter)),
    ...(jwt?.Providers?.length ? [html`has a JWT of ${jwt.Providers.filter(Boolean).map(provider)}`] : []),
  ];
}

export function Conditions({ http, jwt }) {
  const conditions = conditionsOf(http || {}, jwt);
  if (!conditions.length) return html`<span class="conditions">any request</span>`;
  return html`<span class="conditions">${conditions.map(
    (condition, i) => html`<span>${i > 0 && html`<span class="soft">and </span>`}${condition} </span>`,
  )}</span>`;
}
