// What gives permissions to a token or role: policies, roles, identities and templated policies.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { useAddRow } from "../../parts.js";
import { address } from "../../router.js";
import { Select } from "../../select.js";
import { NamesInput } from "./editor.js";
import { grantsOf } from "./fields.js";
import { sortedByName } from "./lists.js";

const IDENTITY = {
  required: true,
  pattern: "[a-z0-9]([a-z0-9_\\-]*[a-z0-9])?",
  title: "Small letters, digits, - and _",
};

// For a row of a list.
export function GrantTags({ holder }) {
  const grants = grantsOf(holder);
  if (!grants.length) return html`<div class="soft">No policies, roles or identities</div>`;
  return html`<div class="tags">${grants.map(
    ([kind, words]) => html`<span class="tag grant"><small>${kind}</small> ${words}</span>`,
  )}</div>`;
}

// Choose policies or roles. field: "Policies" or "Roles".
export function Links({ editor: { dc, fields, set }, field }) {
  const kind = field.toLowerCase();
  const { data, error } = useLive(url`/v1/acl/${kind}?dc=${dc}`);
  const links = fields[field] || [];
  const others = sortedByName(data || []).filter((other) => !links.some(({ ID }) => ID === other.ID));
  const add = (id) => {
    const added = others.filter(({ ID }) => ID === id).map(({ ID, Name }) => ({ ID, Name }));
    set({ [field]: [...links, ...added] });
  };
  const chosen = (link) => html`<span class="link" key=${link.ID}>
    <a href=${address(dc, "acls", kind, link.ID)}>${link.Name}</a>
    <button type="button" aria-label=${`Remove ${link.Name}`}
      onClick=${() => set({ [field]: links.filter(({ ID }) => ID !== link.ID) })}>×</button></span>`;
  return html`<div class="field">${field}<div class="links">${links.map(chosen)}
    <${Select} aria-label=${`Add to ${field}`} value="" onChoose=${add}>
      <option value="">${error ? `The ${kind} cannot be read` : "Add…"}</option>
      ${others.map(({ ID, Name }) => html`<option value=${ID}>${Name}</option>`)}<//></div></div>`;
}

// A list with a row of inputs for each entry. noun: one entry. blank: a new one. inputs: (entry, change) => markup.
function Entries({ editor: { fields, set }, field, label, noun, blank, inputs }) {
  const entries = fields[field] || [];
  const [around, add] = useAddRow(".inputs", () => set({ [field]: [...entries, blank] }));
  const row = (entry, i) => html`<div class="inputs" role="group" aria-label=${`${noun} ${i + 1}`}>
    ${inputs(entry, (more) => set({ [field]: entries.with(i, { ...entry, ...more }) }))}
    <button type="button" class="quiet" aria-label=${`Remove ${noun} ${i + 1}`}
      onClick=${() => set({ [field]: entries.toSpliced(i, 1) })}>×</button></div>`;
  return html`<div class="field entries" ref=${around}><div class="entries-head">${label}
    <button type="button" class="small" aria-label=${`Add a ${noun}`} onClick=${add}>Add</button>
    </div>${entries.map(row)}</div>`;
}

const Input = ({ label, value, onChange, ...more }) =>
  html`<input aria-label=${label} placeholder=${label} value=${value || ""}
    onInput=${(event) => onChange(event.target.value.trim())} ...${more} />`;

const Datacenters = ({ label, entry, change }) =>
  html`<${NamesInput} aria-label=${label} placeholder="All datacenters" names=${entry.Datacenters}
    onChange=${(Datacenters) => change({ Datacenters })} />`;

const serviceInputs = (identity, change) => html`
  <${Input} label="Service name" value=${identity.ServiceName} onChange=${(ServiceName) => change({ ServiceName })}
    ...${IDENTITY} />
  <${Datacenters} label="Datacenters of the service" entry=${identity} change=${change} />`;

const nodeInputs = (identity, change) => html`
  <${Input} label="Node name" value=${identity.NodeName} onChange=${(NodeName) => change({ NodeName })} ...${IDENTITY} />
  <${Input} label="Datacenter of the node" value=${identity.Datacenter} required
    onChange=${(Datacenter) => change({ Datacenter })} />`;

// The templates by name. One with a Schema needs the variable "name".
export const useTemplates = () => useLive("/v1/acl/templated-policies").data || {};

function TemplateInputs({ policy, change, templates }) {
  const { TemplateName: chosen, TemplateVariables: variables } = policy;
  const choose = (value) =>
    change({ TemplateName: value, TemplateID: "", TemplateVariables: templates[value]?.Schema ? variables : null });
  return html`<${Select} isField aria-label="Template" title=${templates[chosen]?.Description} value=${chosen} onChoose=${choose}>
      ${[...new Set([...Object.keys(templates), chosen])].sort().map((name) => html`<option value=${name}>${name}</option>`)}
    <//>
    ${
      (templates[chosen]?.Schema || variables?.name) &&
      html`<${Input} label="Name in the template" value=${variables?.name} required
        onChange=${(name) => change({ TemplateVariables: { name } })} />`
    }
    <${Datacenters} label="Datacenters of the template" entry=${policy} change=${change} />`;
}

export function Identities({ editor }) {
  const templates = useTemplates();
  return html`
    <${Entries} editor=${editor} field="ServiceIdentities" label="Service identities" noun="service identity"
      blank=${{ ServiceName: "" }} inputs=${serviceInputs} />
    <${Entries} editor=${editor} field="NodeIdentities" label="Node identities" noun="node identity"
      blank=${{ NodeName: "", Datacenter: editor.dc }} inputs=${nodeInputs} />
    <${Entries} editor=${editor} field="TemplatedPolicies" label="Templated policies" noun="templated policy"
      blank=${{ TemplateName: "builtin/service" }}
      inputs=${(policy, change) => html`<${TemplateInputs} policy=${policy} change=${change} templates=${templates} />`} />`;
}
