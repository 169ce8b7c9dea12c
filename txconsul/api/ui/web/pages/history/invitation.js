// What has become of the invitation of a row. It has no page, and no change of it can be undone.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { Loaded } from "../../parts.js";
import { Until } from "../../time.js";
import { agentsOf, deleteInvitation, isUsedUp, useInvitations } from "../cluster/invitations.js";

export function Invitation({ dc, id }) {
  const show = (all) => {
    const invitation = all?.find(({ ID }) => ID === id);
    if (!invitation) return html`<p class="soft below">It no longer exists.</p>`;
    return html`<p class="soft below">${isUsedUp(invitation) ? "It is used up" : `It still admits ${agentsOf(invitation)}`},
      and expires <${Until} time=${invitation.ExpirationTime} />.${" "}
      <${Action} dc=${dc} kind="small danger" needs=${[["acl", "write"]]} run=${() => deleteInvitation(dc, invitation)}
        done="The invitation is deleted.">Delete it<//></p>`;
  };
  return html`<${Loaded} of=${useInvitations(dc)} what="The invitation">${show}<//>`;
}
