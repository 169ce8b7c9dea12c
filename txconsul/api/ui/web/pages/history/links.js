// Links to the page History.
import { html } from "../../vendor/preact-htm.js";
import { address } from "../../router.js";

// filters: some of {kind, name, by, since}.
export const changesAddress = (dc, filters) => `${address(dc, "history")}?${new URLSearchParams(filters)}`;

// The button in the heading of an object's page. name: its name or ID.
export const HistoryLink = ({ dc, kind, name }) =>
  name && html`<a class="button" href=${changesAddress(dc, { kind, name })}>Its history</a>`;
