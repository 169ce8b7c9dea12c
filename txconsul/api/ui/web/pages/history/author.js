// Who has made a change.
import { html } from "../../vendor/preact-htm.js";

const WITHOUT_TOKEN = {
  none: "no token",
  leader: "the leader",
  replication: "replication",
  session: "the end of a session",
};

export function Author({ author: { Type, AccessorID, Name, AuthMethod } }) {
  if (Type !== "token") return html`<span class="soft">${WITHOUT_TOKEN[Type] || "author not known"}</span>`;
  if (!AccessorID) return html`<span class="soft">a token that you may not read</span>`;
  return html`<span>${Name} <code>(${AccessorID.slice(0, 8)})</code>
    ${AuthMethod && html` <span class="soft">login by ${AuthMethod}</span>`}</span>`;
}
