// The two steps of a peering: one cluster makes a token, and the other one establishes the peering with it.
import { html, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { read, url, write } from "../../data/api.js";
import { Copy } from "../../copy.js";
import { Modal, notify } from "../../dialog.js";
import { Failure, LISTENING } from "./advice.js";
import { isUnfinished } from "./peer_state.js";

export const PEERING_WRITE = [["peering", "write"]];
// The leader removes a deleted peering a moment later. So it is read this often.
const READS = 20;
const PAUSE_MS = 250;

// The fields of a peering token, which is JSON in base64.
function contentOf(token) {
  try {
    const content = JSON.parse(atob(token));
    if (content.PeerID) return content;
  } catch {
    // the same error as for other JSON
  }
  throw new Error("This is not a peering token, or only a part of one. Copy it again.");
}

const readPeering = async (name) => (await read("/v1/peerings")).find(({ Name }) => Name === name);

// The API would replace a peering of this name, or its token.
const nameIsUsed = (name) =>
  new Error(`There is a peer ${name} already. Choose another name, or renew the token on its page.`);

// The servers store a new peering before they call the other cluster, and keep it if that fails.
async function removeUnfinished(name) {
  const left = await readPeering(name);
  if (!left || !isUnfinished(left)) return;
  await write("DELETE", url`/v1/peering/${name}`);
  for (let reads = 0; reads < READS && (await readPeering(name)); reads++)
    await new Promise((done) => setTimeout(done, PAUSE_MS));
}

// A dialog that asks for the name of a new peer. run: gets the name and the form's fields. What it throws is shown.
function PeerDialog({ title, text, verb, peering, run, onClose, children }) {
  const [state, setState] = useState({});
  const submit = async (event) => {
    event.preventDefault();
    if (state.busy) return;
    const fields = Object.fromEntries(new FormData(event.target));
    setState({ busy: true });
    try {
      await run(peering?.Name || fields.name, fields);
    } catch (error) {
      setState({ error });
    }
  };
  return html`<${Modal} label=${title} onClose=${onClose}><form method="post" onSubmit=${submit}>
    <h2>${title}</h2><p class="soft">${text}</p>
    ${
      !peering &&
      html`<label class="field">Name of the other cluster<input name="name" required autofocus maxlength="63"
        pattern="[a-z0-9]([a-z0-9\\-]*[a-z0-9])?" title="Small letters, digits and -" /></label>`
    }
    ${children}${state.error && html`<${Failure} error=${state.error} />`}
    <div class="actions"><button type="button" onClick=${onClose}>Cancel</button>
      <button class="main" aria-disabled=${Boolean(state.busy)}>${state.busy ? "Please wait…" : verb}</button></div></form><//>`;
}

function Destinations({ token }) {
  const { ManualServerAddresses: manual, ServerAddresses: own } = contentOf(token);
  return html`<p class="soft destinations">The other cluster will connect to${" "}
    <code>${(manual?.length ? manual : own).join(", ")}</code>. ${LISTENING} here.</p>`;
}

const MadeToken = ({ token, onClose }) => html`<${Modal} label="Peering token" onClose=${onClose}>
  <h2>Enter this token at the other cluster</h2>
  <p class="soft">Go to Peers there, and choose “Enter a token”. It works once, and is not shown again.</p>
  <label class="field">Token for the other cluster<textarea readonly rows="5" value=${token} autofocus
    onFocus=${(event) => event.target.select()}></textarea></label>
  <${Destinations} token=${token} />
  <div class="actions"><${Copy} text=${token} /><button class="main" onClick=${onClose}>Done</button></div><//>`;

function Generate({ peering, onClose }) {
  const [token, setToken] = useState("");
  const run = async (PeerName, { addresses }) => {
    const ServerExternalAddresses = addresses.match(/[^\s,]+/g);
    const wrong = ServerExternalAddresses?.find((address) => !/.:\d+$/.test(address));
    if (wrong) throw new Error(`The address ${wrong} has no port.`);
    if (!peering && (await readPeering(PeerName))) throw nameIsUsed(PeerName);
    setToken((await write("POST", "/v1/peering/token", { PeerName, ServerExternalAddresses })).PeeringToken);
  };
  if (token) return html`<${MadeToken} token=${token} onClose=${onClose} />`;
  const text = peering
    ? "An earlier token that was not used becomes invalid."
    : "The other cluster connects to this one with the token.";
  return html`<${PeerDialog} title="Make a peering token" text=${text} verb="Make the token" peering=${peering}
    run=${run} onClose=${onClose}>
    <label class="field">External addresses <span class="soft">if it cannot reach the servers directly</span>
      <input name="addresses" placeholder="Optional: lb.example.com:8503" /></label><//>`;
}

function Establish({ peering, onClose }) {
  const run = async (PeerName, { token }) => {
    const PeeringToken = token.replace(/\s/g, "");
    const { ServerName } = contentOf(PeeringToken);
    // The API would replace the peer's authorities at once, even if the token then fails.
    if (peering?.State === "ACTIVE" && ServerName !== peering.PeerServerName)
      throw new Error(`This token is not from ${PeerName}, but from another cluster. Nothing was changed.`);
    const stored = await readPeering(PeerName);
    if (!peering && stored && !isUnfinished(stored)) throw nameIsUsed(PeerName);
    try {
      // Establishing again replaces the metadata.
      await write("POST", "/v1/peering/establish", { PeerName, Meta: stored?.Meta, PeeringToken }, { seconds: 60 });
    } catch (error) {
      // Without a response, the servers may still be trying. If the peering stays, the next attempt takes it over.
      if (!stored && !error.uncertain) await removeUnfinished(PeerName).catch(() => {});
      throw error;
    }
    notify(`The peering with ${PeerName} is established.`);
    onClose();
  };
  return html`<${PeerDialog} title="Enter a peering token" text="This cluster connects to the one that has made the token."
    verb="Establish the peering" peering=${peering} run=${run} onClose=${onClose}>
    <label class="field">Token<textarea name="token" required rows="5" spellcheck=${false}></textarea></label><//>`;
}

// peering: the one whose token is renewed; none for a new one.
function DialogButton({ Dialog, dc, kind, peering, unavailable, children }) {
  const [open, setOpen] = useState(false);
  return html`<${Action} dc=${dc} kind=${kind} needs=${PEERING_WRITE} unavailable=${unavailable}
    run=${() => setOpen(true)}>${children}<//>
    ${open && html`<${Dialog} peering=${peering} onClose=${() => setOpen(false)} />`}`;
}

export const MakeToken = (properties) => html`<${DialogButton} Dialog=${Generate} ...${properties} />`;
export const EnterToken = (properties) => html`<${DialogButton} Dialog=${Establish} ...${properties} />`;
