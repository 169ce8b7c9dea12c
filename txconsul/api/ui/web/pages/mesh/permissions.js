// The permissions of an intention that looks at HTTP requests. The first that fits a request decides.
import { html, useState } from "../../vendor/preact-htm.js";
import { useAddRow } from "../../parts.js";
import { Select } from "../../select.js";
import { COMPARISONS, Conditions, PATHS, comparisonOf } from "./conditions.js";

const without = (object, names) => Object.fromEntries(Object.entries(object).filter(([name]) => !names.includes(name)));
const fieldsOf = (table) => table.map(([field]) => field);
const valueOf = (handle) => (event) => handle(event.target.value);
const hasCase = (field) => field !== "Present" && field !== "Regex";

const methodsIn = (text) => text.toUpperCase().match(/[^\s,]+/g) || [];

// The text stays as it was typed while it means these methods.
function Methods({ methods, onChange }) {
  const [typed, setTyped] = useState("");
  const type = (text) => {
    setTyped(text);
    onChange(methodsIn(text));
  };
  return html`<input aria-label="Methods" placeholder="All methods" onInput=${valueOf(type)}
    value=${`${methodsIn(typed)}` === `${methods}` ? typed : methods.join(", ")} />`;
}

function Header({ header, onChange, onRemove }) {
  const [field] = comparisonOf(header);
  const compare = (choice) => {
    const [next, inverted] = choice.split(" ");
    const rest = without(header, [...fieldsOf(COMPARISONS), "Invert", ...(hasCase(next) ? [] : ["IgnoreCase"])]);
    const value = next === "Present" || (field === "Present" ? "" : header[field]);
    onChange({ ...rest, [next]: value, ...(inverted && { Invert: true }) });
  };
  const options = COMPARISONS.map(
    ([name, words, inverted]) =>
      html`<option value=${name}>${words}</option><option value=${`${name} not`}>${inverted}</option>`,
  );
  const text = html`<input aria-label="Header value" required value=${header[field]}
    onInput=${valueOf((value) => onChange({ ...header, [field]: value }))} />`;
  const anyCase = html`<label class="option"><input type="checkbox" checked=${Boolean(header.IgnoreCase)}
    onChange=${(event) => onChange({ ...header, IgnoreCase: event.target.checked })} />Any case</label>`;
  return html`<div class="permission-fields">
    <input aria-label="Header name" placeholder="Header" required value=${header.Name}
      onInput=${valueOf((Name) => onChange({ ...header, Name }))} />
    <${Select} isField aria-label="Header condition" value=${header.Invert ? `${field} not` : field}
      onChoose=${compare}>${options}<//>
    ${field !== "Present" && text}${hasCase(field) && anyCase}
    <button type="button" class="quiet" aria-label="Remove this header" onClick=${onRemove}>×</button></div>`;
}

// What this form does not edit, such as the JWT requirement, stays.
function Permission({ permission, number, onChange, onRemove, onMoveUp }) {
  const http = permission.HTTP || {};
  const headers = http.Header || [];
  const kind = fieldsOf(PATHS).find((field) => field in http) || "";
  const set = (more) => onChange({ ...permission, HTTP: { ...http, ...more } });
  const setKind = (next) =>
    onChange({
      ...permission,
      HTTP: { ...without(http, fieldsOf(PATHS)), ...(next && { [next]: http[kind] || "/" }) },
    });
  const [around, addHeader] = useAddRow(".permission-fields", () =>
    set({ Header: [...headers, { Name: "", Exact: "" }] }),
  );
  const path = html`<input aria-label="Path text" required value=${http[kind]}
    onInput=${valueOf((text) => set({ [kind]: text }))} />`;
  return html`<div class="permission" role="group" aria-label=${`Permission ${number}`} ref=${around}>
    <div class="permission-head"><span class="soft">${number}</span>
      <select aria-label="Decision" value=${permission.Action}
        onChange=${valueOf((Action) => onChange({ ...permission, Action }))}>
        <option value="allow">Allow</option><option value="deny">Deny</option></select>
      <${Conditions} http=${http} jwt=${permission.JWT} /></div>
    <div class="permission-fields">
      <${Select} isField aria-label="Path" value=${kind} onChoose=${setKind}><option value="">Any path</option>
        ${PATHS.map(([field, words]) => html`<option value=${field}>Path ${words}</option>`)}<//>
      ${kind && path}
      <${Methods} methods=${http.Methods || []} onChange=${(Methods) => set({ Methods })} /></div>
    ${headers.map(
      (header, i) => html`<${Header} header=${header} onChange=${(next) => set({ Header: headers.with(i, next) })}
        onRemove=${() => set({ Header: headers.toSpliced(i, 1) })} />`,
    )}
    <div class="actions">
      <button type="button" class="quiet" onClick=${addHeader}>Add a header</button>
      ${number > 1 && html`<button type="button" class="quiet" onClick=${onMoveUp}>Move up</button>`}
      <button type="button" class="quiet danger" onClick=${onRemove}>Remove</button></div></div>`;
}

const withoutMatch = (permissions) =>
  permissions.at(-1)?.Action === "allow"
    ? "If none fits and the default policy allows, the caller's next intention decides, such as one for all" +
      " services. Otherwise the default policy decides."
    : "If none fits, the default policy decides, even if another intention denies the caller.";

export function Permissions({ permissions, onChange }) {
  const [around, add] = useAddRow(".permission", () =>
    onChange([...permissions, { Action: "allow", HTTP: { PathPrefix: "/" } }]),
  );
  return html`<fieldset ref=${around}><legend>Permissions</legend>
    <p class="soft">The first one that fits a request decides. ${withoutMatch(permissions)}</p>
    ${permissions.map(
      (permission, i) => html`<${Permission} permission=${permission} number=${i + 1}
        onChange=${(next) => onChange(permissions.with(i, next))} onRemove=${() => onChange(permissions.toSpliced(i, 1))}
        onMoveUp=${() => onChange(permissions.toSpliced(i - 1, 2, permission, permissions[i - 1]))} />`,
    )}
    <button type="button" onClick=${add}>Add a permission</button></fieldset>`;
}
