// The fields of tokens, policies, roles and binding rules in words: for lists, searches and differences.

const limited = (name, datacenters) => (datacenters?.length ? `${name} in ${datacenters.join(", ")}` : name);
const template = ({ TemplateName, TemplateVariables }) => `${TemplateName} ${TemplateVariables?.name || ""}`.trim();

// What gives permissions to a token or role: [field, kind, the words for an entry].
const GRANTS = [
  ["Policies", "policy", (link) => link.Name],
  ["Roles", "role", (link) => link.Name],
  ["ServiceIdentities", "service", (identity) => limited(identity.ServiceName, identity.Datacenters)],
  ["NodeIdentities", "node", (identity) => limited(identity.NodeName, [identity.Datacenter])],
  ["TemplatedPolicies", "template", (policy) => limited(template(policy), policy.Datacenters)],
];
export const GRANT_FIELDS = GRANTS.map(([field]) => field);

// [[kind, words], ...]
export const grantsOf = (holder) =>
  GRANTS.flatMap(([field, kind, words]) => (holder[field] || []).map((entry) => [kind, words(entry)]));

// [field, label, the words for its value]. Rules are not among them: they are shown as they are.
const SETTINGS = [
  ["Name", "name"],
  ["Description", "description"],
  ["Datacenters", "only in", (names) => names.join(", ")],
  ["Selector", "selector"],
  ["BindType", "gives"],
  ["BindName", "named"],
  ["BindVars", "variable", (variables) => variables.name],
  ["Local", "local"],
  ["ExpirationTTL", "expires after"],
];

export const EDITED_FIELDS = ["Rules", ...SETTINGS.map(([field]) => field), ...GRANT_FIELDS];

// All that a form can change, as a text with a line for each entry. Rules come first and keep their line numbers.
export function textOf(object) {
  const settings = SETTINGS.map(([field, label, words = String]) => [label, object[field] && words(object[field])]);
  const lines = [...settings.filter(([, words]) => words), ...grantsOf(object)];
  return (object.Rules ? `${object.Rules}\n` : "") + lines.map(([label, words]) => `${label}: ${words}\n`).join("");
}

// Whether two objects agree in a field. An absent one equals an empty one.
export const agree = (a, b, field) => textOf({ [field]: a[field] }) === textOf({ [field]: b[field] });
