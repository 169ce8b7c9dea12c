// Create, edit and delete one intention.
import { html } from "../vendor/preact-htm.js";
import { url, write } from "../api.js";
import { attempt, askToConfirm, notify } from "../dialog.js";
import { Restored, useFields } from "../draft.js";
import { useLive } from "../live.js";
import { Heading, Loaded } from "../parts.js";
import { Missing, usePermissions } from "../permission_checks.js";
import { address, go } from "../router.js";
import { loadStyles } from "../styles.js";
import { accessOf, nameOf } from "./intentions.js";
import { Permissions } from "./permissions.js";

await loadStyles("mesh");

const NEW = { SourceName: "", DestinationName: "", Action: "allow", Description: "" };
const ACCESSES = [
  ["allow", "Allow", "The source may connect to the destination."],
  ["deny", "Deny", "It may not."],
  ["app-aware", "By request", "It may send those HTTP requests that the permissions allow."],
];

// "[peer:NAME:]partition:namespace:source:partition:namespace:destination"
function endsOf(id) {
  const parts = id.split(":");
  const peer = parts[0] === "peer" ? parts[1] : "";
  return { peer, source: parts.at(-4), destination: parts.at(-1) };
}

const exact = (dc, { peer, source, destination }) =>
  url`/v1/connect/intentions/exact?dc=${dc}&source=${
    peer ? `peer:${peer}/default/${source}` : source
  }&destination=${destination}`;

function Form({ dc, stored, ends }) {
  const draft = useFields(`${dc} intention ${ends ? `${ends.peer} ${ends.source} ${ends.destination}` : ""}`, {
    ...stored,
    access: accessOf(stored),
  });
  const { fields: edited, set } = draft;
  const { access } = edited;
  const names = useLive(ends ? "" : url`/v1/catalog/services?dc=${dc}`).data || {};
  const may = usePermissions(dc, edited.DestinationName ? [["intention", "write", edited.DestinationName]] : []);
  const save = (event) => {
    event.preventDefault();
    return attempt(async () => {
      const where = ends || { source: edited.SourceName, destination: edited.DestinationName };
      const rule = access === "app-aware" ? { Permissions: edited.Permissions || [] } : { Action: access };
      await write("PUT", exact(dc, where), { Description: edited.Description, Meta: edited.Meta, ...rule });
      draft.done();
      notify("The intention is saved.");
      go(address(dc, "intentions"));
    });
  };
  const remove = async () => {
    const text =
      `Connections from ${nameOf(ends.source)} to ${nameOf(ends.destination)} are then decided by the` +
      " next intention that fits, or by the default policy.";
    if (!(await askToConfirm("Delete this intention?", text, "Delete"))) return;
    await attempt(async () => {
      await write("DELETE", exact(dc, ends));
      notify("The intention is deleted.");
      go(address(dc, "intentions"));
    });
  };
  const service = (label, field) => html`<label class="field">${label}<input list="services" required
    disabled=${Boolean(ends)} name=${field}
    value=${edited[field]} onInput=${(event) => set({ [field]: event.target.value.trim() })} /></label>`;
  return html`<form class="card" onSubmit=${save}><${Restored} draft=${draft} />
    <datalist id="services"><option value="*">all services</option>${Object.keys(names).map(
      (name) => html`<option
      value=${name} />`,
    )}</datalist>
    <div class="pair">${service("Source", "SourceName")}${service("Destination", "DestinationName")}</div>
    ${!ends && html`<p class="soft below">* stands for all services.</p>`}
    <fieldset><legend>Access</legend>${ACCESSES.map(
      ([value, name, text]) => html`<label class="option">
      <input type="radio" name="access" value=${value} checked=${access === value}
        onChange=${() => set({ access: value })} />
      <span><strong>${name}</strong><span class="soft"> ${text}</span></span></label>`,
    )}</fieldset>
    ${
      access === "app-aware" &&
      html`<${Permissions} permissions=${edited.Permissions || []}
      onChange=${(Permissions) => set({ Permissions })} />`
    }
    <label class="field">Description<input name="description" value=${edited.Description || ""}
      onInput=${(event) => set({ Description: event.target.value })} /></label>
    <${Missing} permission=${may} />
    <div class="actions">${
      ends &&
      html`<button type="button" class="quiet danger" disabled=${!may.all}
      onClick=${remove}>Delete</button>`
    }<i class="space"></i>
      <a class="button" href=${address(dc, "intentions")} onClick=${draft.done}>Cancel</a>
        <button class="main" disabled=${!may.all}>Save</button></div></form>`;
}

export function Intention({ dc, id }) {
  const ends = id === "create" ? null : endsOf(id);
  const result = useLive(ends && exact(dc, ends));
  const title = ends ? `${nameOf(ends.source)} → ${nameOf(ends.destination)}` : "New intention";
  return html`<${Heading} title=${title} trail=${[["Intentions", address(dc, "intentions")]]} />
    ${
      ends
        ? html`<${Loaded} of=${result} what="The intention">${(stored) =>
            stored
              ? html`<${Form} dc=${dc} stored=${stored} ends=${ends} />`
              : html`<p>There is no such intention any more.</p>`}<//>`
        : html`<${Form} dc=${dc} stored=${NEW} />`
    }`;
}
