// Peered clusters: make a peering, join one, end one; what is exported and imported.
import { html, useState } from "../vendor/preact-htm.js";
import { url, write } from "../api.js";
import { attempt, askToConfirm, notify } from "../dialog.js";
import { List } from "../list.js";
import { useLive } from "../live.js";
import { Empty, Facts, Heading, Loaded, Nothing, plural } from "../parts.js";
import { Missing, usePermissions } from "../permission_checks.js";
import { address, go, serviceAddress } from "../router.js";
import { loadStyles } from "../styles.js";

await loadStyles("access");

const TONES = { ACTIVE: "passing", FAILING: "critical", TERMINATED: "critical" };
const State = ({ state }) => html`<span class=${`state ${TONES[state] || "warning"}`}>${state.toLowerCase()}</span>`;
const RIGHT = [["peering", "write"]];
const imported = (peering) => peering.StreamStatus?.ImportedServices || [];
const exported = (peering) => peering.StreamStatus?.ExportedServices || [];

function Add({ dc }) {
  const [made, setMade] = useState("");
  const may = usePermissions(dc, RIGHT);
  const invite = (event) => {
    event.preventDefault();
    const PeerName = event.target.elements.name.value.trim();
    return attempt(async () =>
      setMade((await write("POST", url`/v1/peering/token?dc=${dc}`, { PeerName })).PeeringToken),
    );
  };
  const join = (event) => {
    event.preventDefault();
    const { name, token } = event.target.elements;
    return attempt(async () => {
      await write("POST", url`/v1/peering/establish?dc=${dc}`, {
        PeerName: name.value.trim(),
        PeeringToken: token.value.trim(),
      });
      notify("The clusters are peered.");
      event.target.reset();
    });
  };
  return html`<section><h2>Add a peer</h2><${Missing} permission=${may} />
    <fieldset class="pair" disabled=${!may.all}>
    <form class="card" onSubmit=${invite}>
      <p class="soft below">Begin here: make a token, and enter it at the other cluster.</p>
      <label class="field">Name of the other cluster<input name="name" required /></label>
      ${
        made &&
        html`<label class="field">Token for the other cluster<textarea readonly rows="5" value=${made}
        onFocus=${(event) => event.target.select()}></textarea></label>`
      }
      <div class="actions"><button class="main">Make a token</button></div></form>
    <form class="card" onSubmit=${join}><p class="soft below">Or enter the token that was made at the other cluster.</p>
      <label class="field">Name of the other cluster<input name="name" required /></label>
      <label class="field">Token<textarea name="token" required rows="3"></textarea></label>
      <div class="actions"><button class="main">Join</button></div></form></fieldset></section>`;
}

export function Peers({ dc }) {
  const peers = useLive(url`/v1/peerings?dc=${dc}`, { polls: true });
  return html`<${Heading} title="Peers" /><${Loaded} of=${peers} what="Peers">${(all) => html`
    ${
      all?.length
        ? html`<${List} items=${all} row=${(peering) => html`<li key=${peering.ID}>
      <a class="row service" href=${address(dc, "peers", peering.Name)}>
        <${State} state=${peering.State} /><strong>${peering.Name}</strong>
        <div class="soft">${plural(imported(peering).length, "imported service")} · ${plural(
          exported(peering).length,
          "exported service",
        )}</div></a></li>`} />`
        : html`<${Nothing} result=${peers}
        title="No peers">A peered cluster can use services of this one, and the other way round.<//>`
    }
    <${Add} dc=${dc} />`}<//>`;
}

export function Peer({ dc, name }) {
  const result = useLive(url`/v1/peering/${name}?dc=${dc}`, { polls: true });
  const may = usePermissions(dc, RIGHT);
  const end = async () => {
    if (
      !(await askToConfirm(
        `End the peering with ${name}?`,
        "Services that are imported from it can no longer be reached.",
        "End the peering",
      ))
    )
      return;
    await attempt(async () => {
      await write("DELETE", url`/v1/peering/${name}?dc=${dc}`);
      notify("The peering ends.");
      go(address(dc, "peers"));
    });
  };
  const services = (title, names, none, peer) =>
    html`<section><h2>${title}</h2>${
      names.length
        ? html`<ul class="list">${names.map(
            (service) => html`<li key=${service}>
      <a class="row" href=${serviceAddress(peer, dc, service, "instances")}>${service}</a></li>`,
          )}</ul>`
        : html`<p class="soft">${none}</p>`
    }</section>`;
  return html`<${Heading} title=${name} trail=${[["Peers", address(dc, "peers")]]}>
    <button class="quiet danger" disabled=${!may.all} onClick=${end}>End the peering</button><//>
    <${Missing} permission=${may} />
    <${Loaded} of=${result} what="The peer">${(peering) =>
      peering
        ? html`
      <${Facts} facts=${[
        ["State", html`<${State} state=${peering.State} />`],
        ["Server addresses", (peering.PeerServerAddresses || []).join(", ")],
      ]} />
      ${services("Imported services", imported(peering), "None. The other cluster exports them.", name)}
      ${services(
        "Exported services",
        exported(peering),
        "None. A configuration entry of the kind exported-services exports them.",
        "",
      )}`
        : html`<${Empty} title="There is no such peer"><a href=${address(dc, "peers")}>See all peers</a><//>`}<//>`;
}
