// Which page belongs to which address. The addresses are those of Consul's UI, where it has the page.

// [path behind the datacenter, module in pages/, component]. The first row that matches counts. ":name" becomes a
// property of the page, ":name?" may be absent, and "*" gives all further segments as the property "parts".
const PAGES = [
  ["", "cluster/overview", "Overview"],
  ["overview/server-status", "cluster/servers", "Servers"],
  ["overview/*", "cluster/overview", "Overview"],
  ["datacenters", "cluster/datacenters", "Datacenters"],
  ["members/:pool?", "cluster/members", "Members"],
  ["requests", "cluster/requests", "Requests"],
  ["history", "history/history", "History"],

  ["services", "catalog/services", "Services"],
  ["services/:name/instances/:node/:id/:tab?", "catalog/instance", "Instance"],
  ["services/:name/intentions/:id", "mesh/intention", "Intention"],
  ["services/:name/:node/:id", "catalog/instance", "Instance"],
  ["services/:name/:tab?/*", "catalog/service", "Service"],
  ["nodes", "catalog/nodes", "Nodes"],
  ["nodes/:name/:tab?", "catalog/node", "Node"],

  ["kv/*", "keys/keys", "Keys"],

  ["intentions", "mesh/intentions", "Intentions"],
  ["intentions/:id", "mesh/intention", "Intention"],
  ["routing-config/:name", "mesh/routing", "RoutingConfig"],
  ["config", "mesh/config_entries", "ConfigEntries"],
  ["config/create", "mesh/config_entry", "ConfigEntry"],
  ["config/:kind/:name", "mesh/config_entry", "ConfigEntry"],

  ["acls", "access/tokens", "Tokens"],
  ["acls/tokens", "access/tokens", "Tokens"],
  ["acls/tokens/:id", "access/tokens", "Token"],
  ["acls/policies", "access/policies", "Policies"],
  ["acls/policies/:id", "access/policies", "Policy"],
  ["acls/roles", "access/roles", "Roles"],
  ["acls/roles/:id", "access/roles", "Role"],
  ["acls/auth-methods", "access/auth_methods", "AuthMethods"],
  ["acls/auth-methods/:id/:tab?", "access/auth_methods", "AuthMethod"],
  ["acls/binding-rules/:id", "access/binding_rules", "BindingRule"],
  ["peers", "access/peers", "Peers"],
  ["peers/:name/:tab?", "access/peers", "Peer"],

  ["settings", "settings", "Settings"],
  ["*", "not_found", "NotFound"],
];

// The properties that a path gives to some segments, or null if it does not match them.
function match(path, segments) {
  const patterns = path.split("/");
  const properties = {};
  for (const [i, pattern] of patterns.entries()) {
    const segment = segments[i] || "";
    if (pattern === "*") return { ...properties, parts: segments.slice(i) };
    if (!pattern.startsWith(":")) {
      if (pattern !== segment) return null;
    } else if (segment) properties[pattern.replace(/[:?]/g, "")] = segment;
    else if (!pattern.endsWith("?")) return null;
  }
  return segments.slice(patterns.length).some(Boolean) ? null : properties;
}

// The page for the segments behind the datacenter in an address.
export function pageFor(segments) {
  const [path, module, component] = PAGES.find(([path]) => match(path, segments));
  return { module, component, properties: match(path, segments) };
}
