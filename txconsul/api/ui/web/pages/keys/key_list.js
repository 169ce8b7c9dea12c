// The rows of keys and folders, with their size, lock and expiry.
import { html } from "../../vendor/preact-htm.js";
import { Icon } from "../../icons.js";
import { List, byText, select } from "../../list.js";
import { Empty, plural, size } from "../../parts.js";
import { keyAddress, useRoute } from "../../router.js";
import { Expiry } from "./key_parts.js";

const isFolder = (row) => row.Key.endsWith("/");
const KINDS = {
  folder: isFolder,
  key: (row) => !isFolder(row),
  locked: (row) => row.Session,
  expiring: (row) => row.ExpiresAt,
};
const ORDERS = {
  Kind: (a, b) => isFolder(b) - isFolder(a),
  Key: byText((row) => row.Key),
  Size: (a, b) => (a.Size || 0) - (b.Size || 0),
};

// detailed: whether the servers tell size, lock and expiry.
export function choicesOf(detailed) {
  const kinds = { "": "Any kind", key: "Keys", folder: "Folders" };
  const orders = { "Kind:asc": "Folders first", "Key:asc": "A to Z", "Key:desc": "Z to A" };
  if (detailed) {
    Object.assign(kinds, { locked: "Locked keys", expiring: "Expiring keys" });
    Object.assign(orders, { "Size:desc": "Largest first" });
  }
  return [
    { name: "kind", label: "Kind", options: Object.entries(kinds), test: (row, kind) => KINDS[kind]?.(row) },
    { name: "sort", label: "Order", options: Object.entries(orders) },
  ];
}

const Match = ({ Line, Before, Text, After }) => html`<div class="key-match">
  <span class="soft">line ${Line}</span><code>${Before.trimStart()}<mark>${Text}</mark>${After}</code></div>`;

function Row({ dc, folder, row }) {
  const amount = row.Count ? plural(row.Count, "key") : row.Size === undefined ? "" : size(row.Size);
  const isLeaf = !isFolder(row) || row.Match; // a key may have a value although its name ends with a slash
  return html`<li><a class="row key" href=${keyAddress(dc, row.Key, isLeaf ? "edit" : "")}>
    <${Icon} name=${isLeaf ? "key" : "folder"} /><strong>${row.Key.slice(folder.length) || row.Key}</strong>
    <span class="tags">${row.Session && html`<span class="tag locked">locked</span>`}
      ${row.ExpiresAt && html`<span class="tag"><${Expiry} time=${row.ExpiresAt} /></span>`}</span>
    <span class="soft key-size">${amount}</span>
    ${row.Match && html`<${Match} ...${row.Match} />`}</a></li>`;
}

export function KeyList({ dc, folder, rows, detailed }) {
  const { kind, sort } = useRoute().query;
  const shown = select(rows, { kind, sort }, { choices: choicesOf(detailed), orders: ORDERS });
  if (!shown.length) return html`<${Empty} title="None of this kind">Choose another kind to see the rest.<//>`;
  const rowOf = (row) => html`<${Row} key=${row.Key} dc=${dc} folder=${folder} row=${row} />`;
  return html`<${List} items=${shown} row=${rowOf} />`;
}
