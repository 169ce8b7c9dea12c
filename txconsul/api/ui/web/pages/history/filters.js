// The filters of the page History. Each new choice is an entry of the browser's history, so Back returns to the last.
import { html, useState } from "../../vendor/preact-htm.js";
import { Choice } from "../../list.js";
import { pushQuery, remember, setQuery, useRoute } from "../../router.js";
import { KINDS } from "../mesh/entry_kinds.js";
import { ACL_KINDS } from "./change.js";
import { INTENTIONS } from "./requests.js";

// A secret looks like an accessor ID, and must not get into the address. The servers need only its first characters.
// A name stays out of the address too, since a secret may be any text.
const ACCESSOR = /^([0-9a-f]{8})(-[-0-9a-f]*)?$/i;
const KIND_OPTIONS = ["key", ...ACL_KINDS.keys(), "invitation", ...KINDS.keys()]
  .filter((kind) => kind !== "bound-api-gateway")
  .map((kind) => [kind, kind]);
const SINCE_OPTIONS = [
  ["", "Any time"],
  ["10m", "Last 10 minutes"],
  ["1h", "Last hour"],
  ["1d", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
];
const NAME_LABELS = { key: "Key, or folder with a final /", [INTENTIONS]: "Destination" };

// The filters that are shown: {kind, name, source, by, author, since}. by: an accessor ID. author: a part of a name.
export function useFilters() {
  const { kind: given = "", name = "", source = "", by = "", since = "" } = useRoute().query;
  const kind = given === "intention" ? INTENTIONS : given;
  const author = history.state?.author ?? "";
  return { kind, name: kind && name, source: kind === INTENTIONS ? source : "", by: by.trim(), author, since };
}

// Keys change often. Without their kind, they are listed only in a search by author or time.
export const addsKeys = ({ kind, by, author, since }) => !kind && Boolean(by || author || since);

// field: the one in which the user types. All that is typed there makes one entry.
function change(query, { field, author = history.state?.author } = {}) {
  if (!field || history.state?.field !== field) return pushQuery(query, { field, author });
  remember({ author });
  setQuery(query);
}

const Text = ({ label, value, onText }) => html`<div class="search"><input type="search" aria-label=${label}
  placeholder=${label} value=${value} onInput=${(event) => onText(event.target.value)}
  onBlur=${() => remember({ field: null })} /></div>`;

function AuthorField({ by, author }) {
  const [typed, setTyped] = useState("");
  const accessorIn = (text) => ACCESSOR.exec(text.trim())?.[1] ?? "";
  const onText = (text) => {
    setTyped(text);
    change({ by: accessorIn(text) }, { field: "by", author: accessorIn(text) ? "" : text });
  };
  const value = by && accessorIn(typed) === by ? typed : by || author;
  return html`<${Text} label="Author's name or accessor ID" value=${value} onText=${onText} />`;
}

export function HistoryFilters({ filters }) {
  const { kind, by, author, since } = filters;
  const kinds = [["", addsKeys({ ...filters, kind: "" }) ? "Any kind" : "Any kind but keys"], ...KIND_OPTIONS];
  const text = (field, label) =>
    html`<${Text} label=${label} value=${filters[field]} onText=${(value) => change({ [field]: value }, { field })} />`;
  return html`<div class="find" role="search">
    <${Choice} label="Kind" options=${kinds} chosen=${kind}
      choose=${(value) => change({ kind: value, name: "", source: "" })} />
    ${kind === INTENTIONS && text("source", "Source")}
    ${kind && text("name", NAME_LABELS[kind] ?? "Name or ID")}
    <${AuthorField} by=${by} author=${author} />
    <${Choice} label="Time" options=${SINCE_OPTIONS} chosen=${since} choose=${(value) => change({ since: value })} /></div>`;
}
