// The permissions of an intention that looks at HTTP requests. The first that fits a request decides.
import { html } from "../vendor/preact-htm.js";
import { plural } from "../parts.js";

const PATHS = [
  ["", "Any path"],
  ["PathPrefix", "Path begins with"],
  ["PathExact", "Path is"],
  ["PathRegex", "Path matches"],
];
const kindOf = (http) => PATHS.find(([name]) => name && http[name])?.[0] || "";

// The permission with another path; what this page does not edit, such as headers, stays.
function withPath(permission, kind, path) {
  const http = Object.fromEntries(Object.entries(permission.HTTP || {}).filter(([name]) => !name.startsWith("Path")));
  return { ...permission, HTTP: kind ? { ...http, [kind]: path } : http };
}

export function Permissions({ permissions, onChange }) {
  const replace = (at, next) => onChange(permissions.map((permission, i) => (i === at ? next : permission)));
  return html`<fieldset><legend>Permissions</legend>
    ${permissions.map((permission, at) => {
      const http = permission.HTTP || {};
      const kind = kindOf(http);
      const methods = (text) =>
        replace(at, {
          ...permission,
          HTTP: {
            ...http,
            Methods: text
              .toUpperCase()
              .split(/[\s,]+/)
              .filter(Boolean),
          },
        });
      return html`<div class="permission" key=${at}>
        <select aria-label="Access" value=${permission.Action}
          onChange=${(event) => replace(at, { ...permission, Action: event.target.value })}>
          <option value="allow">Allow</option><option value="deny">Deny</option></select>
        <select aria-label="Path" value=${kind} onChange=${(event) =>
          replace(at, withPath(permission, event.target.value, http[kind] || "/"))}>
          ${PATHS.map(([value, text]) => html`<option value=${value}>${text}</option>`)}</select>
        ${
          kind &&
          html`<input aria-label="Path text" required value=${http[kind]}
          onInput=${(event) => replace(at, withPath(permission, kind, event.target.value))} />`
        }
        <input aria-label="Methods" placeholder="All methods" value=${(http.Methods || []).join(", ")}
          onChange=${(event) => methods(event.target.value)} />
        <button type="button" class="quiet danger" onClick=${() =>
          onChange(permissions.filter((_, i) => i !== at))}>Remove</button>
        ${
          http.Header?.length &&
          html`<span class="soft">and ${plural(http.Header.length, "condition")} on headers</span>`
        }</div>`;
    })}
    <button type="button" onClick=${() =>
      onChange([...permissions, { Action: "allow", HTTP: { PathPrefix: "/" } }])}>Add a permission</button></fieldset>`;
}
