// What the rules of a policy allow, in words.

const NAMES = {
  acl: "access control",
  agent: "agents",
  event: "events",
  identity: "identities",
  intention: "intentions",
  key: "keys",
  keyring: "the gossip keys",
  mesh: "the service mesh",
  node: "nodes",
  operator: "operation of the cluster",
  peering: "peers",
  query: "prepared queries",
  service: "services",
  session: "sessions",
};

// The objects that a rule is about.
function subject(resource, segment) {
  const name = NAMES[resource.replace(/_prefix$/, "")];
  if (!name || segment === undefined) return name;
  if (!resource.endsWith("_prefix")) return `${name.replace(/ies$/, "y").replace(/s$/, "")} ${segment}`;
  return segment ? `${name} that begin with ${segment}` : `all ${name}`;
}

// [[subject, access], ...] of HCL rules. The agent checks them when they are saved; what is not understood
// here is left out.
export function explained(rules) {
  const grants = [];
  const text = rules.replace(/("(?:\\.|[^"\\])*")|#.*|\/\/.*|\/\*[^]*?\*\//g, (whole, string) => string || "");
  const rule = /([a-z_]+)\s*(?:"((?:\\.|[^"\\])*)"\s*\{([^}]*)\}|=\s*"([a-z]+)")/g;
  for (const [, resource, segment, body, access] of text.matchAll(rule)) {
    if (access) {
      if (NAMES[resource]) grants.push([subject(resource), access]);
      continue;
    }
    const name = subject(resource, segment);
    const policy = /(?:^|\s)policy\s*=\s*"([a-z]+)"/.exec(body)?.[1];
    const intentions = /intentions\s*=\s*"([a-z]+)"/.exec(body)?.[1];
    if (name && policy) grants.push([name, policy]);
    if (name && intentions) grants.push([`intentions of ${name}`, intentions]);
  }
  return grants;
}
