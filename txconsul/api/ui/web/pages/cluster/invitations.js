// Reads, describes and deletes invitations.
import { url, write } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { askToConfirm } from "../../dialog.js";
import { plural } from "../../parts.js";

export const useInvitations = (dc) => useLive(dc && url`/v1/invitations?dc=${dc}`, { polls: true });

export const isUsedUp = ({ Used, Uses }) => Used >= Uses;

// "3 more servers"
export function agentsOf({ Role, Datacenter, Uses, Used }) {
  if (Role === "datacenter") return `the first server of ${Datacenter}`;
  const agent = Role === "server" ? "server" : "client agent";
  return Used && Used < Uses ? plural(Uses - Used, `more ${agent}`) : plural(Uses, agent);
}

// Resolves to false if the user does not agree.
export async function deleteInvitation(dc, invitation) {
  const title = `Delete the invitation for ${agentsOf(invitation)}?`;
  const text = "No agent can join with it any more. Those that have joined stay.";
  if (!(await askToConfirm(title, text, "Delete the invitation"))) return false;
  await write("DELETE", url`/v1/invitation/${invitation.ID}?dc=${dc}`);
  return true;
}
