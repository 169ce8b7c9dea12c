// Links to the page History.
import { html } from "../../vendor/preact-htm.js";
import { address } from "../../router.js";

// filters: some of {kind, name, source, by, since}.
export const changesAddress = (dc, filters) =>
  `${address(dc, "history")}?${new URLSearchParams(Object.entries(filters).filter(([, value]) => value))}`;

// All changes of a row's object.
export const objectChangesAddress = (dc, { Kind, ID, Name }) =>
  changesAddress(dc, { kind: Kind, name: Kind === "key" ? Name : ID });

// The button in the heading of an object's page. name: its name or ID. source: of an intention, as rows name it.
export const HistoryLink = ({ dc, kind, name, source }) =>
  name && html`<a class="button" href=${changesAddress(dc, { kind, name, source })}>Its history</a>`;
