// The dialog that invites agents to a secured cluster.
import { html, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { Command, Copy } from "../../copy.js";
import { url, write } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Modal, messageOf } from "../../dialog.js";
import { options } from "../../options.js";
import { loadStyles } from "../../styles.js";
import { Until } from "../../time.js";
import { agentsOf, deleteInvitation, isUsedUp, useInvitations } from "./invitations.js";

await loadStyles("overview");

const TITLE = "Add an agent";
const ROLES = { client: "Client agent", server: "Server", datacenter: "First server of a new datacenter" };
const LIFETIMES = { "10m": "10 minutes", "1h": "1 hour", "24h": "1 day", "168h": "7 days", "720h": "30 days" };

const choices = (names) => Object.entries(names).map(([value, name]) => html`<option value=${value}>${name}</option>`);

function flagsOf({ Role, Datacenter }) {
  const role = { client: "", server: " --server", datacenter: ` --server --dc ${Datacenter}` }[Role];
  return `${role} --invitation-file invitation`;
}

const storedIn = (primary) => `It is stored in the primary datacenter, ${primary}, which admits new datacenters.`;

// The line is not part of a command, so that it stays out of the shell's history.
const Created = ({ invitation, primary, onClose }) => html`<${Modal} label="Start the new agent" onClose=${onClose}>
  <h2>Start the new agent</h2>
  <p class="soft">This invitation is for ${agentsOf(invitation)}, and expires${" "}
    <${Until} time=${invitation.ExpirationTime} />. Keep it secret. It is not shown again.
    ${primary && invitation.Role === "datacenter" && ` ${storedIn(primary)}`}</p>
  <label class="field">Invitation<textarea readonly rows="5" value=${invitation.Invitation} autofocus
    onFocus=${(event) => event.target.select()}></textarea></label>
  <ol class="steps">
    <li>On the new machine, run this, paste the invitation, and press Enter and Ctrl-D:
      <${Command} text="sh -c 'umask 077; cat > invitation'" /></li>
    <li>Start the agent:<${Command} text=${`twist txconsul${flagsOf(invitation)}`} /></li></ol>
  <div class="actions"><${Copy} text=${invitation.Invitation} label="Copy the invitation" />
    <button class="main" onClick=${onClose}>Done</button></div><//>`;

// Errors are shown in the dialog, which would cover a note of the page.
function useRequest() {
  const [state, setState] = useState({});
  const run = async (request) => {
    if (state.busy) return;
    setState({ busy: true });
    try {
      await request();
      setState({});
    } catch (error) {
      setState({ error });
    }
  };
  const problem = state.error && html`<p class="problem" role="alert">${messageOf(state.error)}</p>`;
  return { run, problem, busy: Boolean(state.busy) };
}

function InvitationForm({ dc, primary, role, onCreated, onClose }) {
  const [Role, setRole] = useState(role);
  const [TTL, setTTL] = useState("1h");
  const { run, problem, busy } = useRequest();
  const submit = (event) => {
    event.preventDefault();
    const { Datacenter, Description, uses = 1 } = Object.fromEntries(new FormData(event.target));
    const body = { Role, Datacenter, Uses: Number(uses), TTL, Description };
    run(async () => onCreated(await write("PUT", url`/v1/invitation?dc=${dc}`, body)));
  };
  return html`<form method="post" onSubmit=${submit}><h2>${TITLE}</h2>
    <p class="soft">With an invitation, a new agent gets its certificate, keys and token from${" "}
    ${(Role === "datacenter" && primary) || dc}.</p>
    <label class="field">Role<select value=${Role} onChange=${(event) => setRole(event.target.value)}>
      ${choices(ROLES)}</select></label>
    <div class="pair">${
      Role === "datacenter"
        ? html`<label class="field" key="name">Name of the datacenter<input name="Datacenter" required
          pattern="[a-z0-9_\\-]+" title="Small letters, digits, _ and -" /></label>`
        : html`<label class="field" key="uses">Number of agents<input name="uses" type="number" required min="1"
          defaultValue="1" /></label>`
    }
      <label class="field">Valid for<select value=${TTL} onChange=${(event) => setTTL(event.target.value)}>
        ${choices(LIFETIMES)}</select></label></div>
    <label class="field">Description<input name="Description" placeholder="Optional" /></label>
    ${problem}
    <div class="actions"><button type="button" onClick=${onClose}>Cancel</button>
      <button class="main" aria-disabled=${busy}>${busy ? "Please wait…" : "Create the invitation"}</button></div></form>`;
}

function Invitations({ dc, primary }) {
  const { data, error } = useInvitations(dc);
  const ofDatacenters = (useInvitations(primary).data || []).filter(({ Role }) => Role === "datacenter");
  const { run, problem, busy } = useRequest();
  const [note, setNote] = useState(""); // the dialog would cover a note of the page
  const all = [...(data || []), ...ofDatacenters].sort((a, b) => isUsedUp(a) - isUsedUp(b));
  const isInPrimary = (invitation) => ofDatacenters.includes(invitation);
  const remove = async (invitation) => {
    setNote("");
    if (await deleteInvitation(isInPrimary(invitation) ? primary : dc, invitation))
      setNote(`The invitation for ${agentsOf(invitation)} is deleted.`);
  };
  const row = (invitation) => html`<li key=${invitation.ID}>
    <div><strong>For ${agentsOf(invitation)}</strong>${isUsedUp(invitation) && html` <span class="tag">used up</span>`}
      <div class="soft">${invitation.Description || invitation.ID.slice(0, 8)} · expires${" "}
        <${Until} time=${invitation.ExpirationTime} />${isInPrimary(invitation) && ` · stored in ${primary}`}</div>
      ${invitation.RemovedAgent && html`<div>The removed agent ${invitation.RemovedAgent} can return with it.</div>`}</div>
    <button type="button" class="small danger" aria-disabled=${busy}
      aria-label=${`Delete the invitation ${invitation.Description || invitation.ID}`}
      onClick=${() => run(() => remove(invitation))}>Delete</button></li>`;
  if (!all.length && !error && !note) return null;
  return html`<section class="invitations">${(all.length > 0 || error) && html`<h3>Invitations</h3>`}
    ${error && html`<p class="problem">${messageOf(error)}</p>`}${problem}<ul>${all.map(row)}</ul>
    ${note && html`<p class="note passing below" role="status">${note}</p>`}</section>`;
}

function InvitationDialog({ dc, role, onClose }) {
  const [invitation, setInvitation] = useState(null);
  const primary = useLive(url`/v1/acl/replication?dc=${dc}`).data?.SourceDatacenter; // empty in the primary itself
  if (invitation) return html`<${Created} invitation=${invitation} primary=${primary} onClose=${onClose} />`;
  return html`<${Modal} label=${TITLE} onClose=${onClose}>
    <${InvitationForm} dc=${dc} primary=${primary} role=${role} onCreated=${setInvitation} onClose=${onClose} />
    <${Invitations} dc=${dc} primary=${primary} /><//>`;
}

// role: the one that the dialog starts with.
export function AddAgent({ dc, role = "client" }) {
  const [open, setOpen] = useState(false);
  if (!options.secured) return null;
  return html`<${Action} dc=${dc} needs=${[["acl", "write"]]} run=${() => setOpen(true)}>${TITLE}<//>
    ${open && html`<${InvitationDialog} dc=${dc} role=${role} onClose=${() => setOpen(false)} />`}`;
}
