// The kinds of config entries: what each is for, the resource whose write permission it needs, and an example.

const kind = (about, resource, example) => ({ about, resource, example });
const parents = [{ Kind: "api-gateway", Name: "gateway" }];

export const KINDS = new Map(
  Object.entries({
    "service-defaults": kind("The protocol and other settings of one service.", "service", {
      Name: "web",
      Protocol: "http",
    }),
    "service-router": kind("Sends requests elsewhere by their path, headers, query or method.", "service", {
      Name: "web",
      Routes: [{ Match: { HTTP: { PathPrefix: "/admin" } }, Destination: { Service: "admin" } }],
    }),
    "service-splitter": kind("Divides requests among subsets or services, by weight.", "service", {
      Name: "web",
      Splits: [
        { Weight: 90, ServiceSubset: "v1" },
        { Weight: 10, ServiceSubset: "v2" },
      ],
    }),
    "service-resolver": kind("Subsets, redirects, failover and timeouts of one service.", "service", {
      Name: "web",
      DefaultSubset: "v1",
      Subsets: { v1: { Filter: "Service.Meta.version == 1" }, v2: { Filter: "Service.Meta.version == 2" } },
    }),
    "service-intentions": kind("Which services may connect to one service.", "intention", {
      Name: "db",
      Sources: [{ Name: "web", Action: "allow" }],
    }),
    "proxy-defaults": kind("Settings of all proxies.", "mesh", { Name: "global", Config: { protocol: "http" } }),
    mesh: kind("Settings of the whole mesh.", "mesh", { TransparentProxy: { MeshDestinationsOnly: true } }),
    "exported-services": kind("Which services cluster peers may use.", "mesh", {
      Name: "default",
      Services: [{ Name: "web", Consumers: [{ Peer: "east" }] }],
    }),
    "ingress-gateway": kind("The listeners and services of an ingress gateway.", "mesh", {
      Name: "ingress",
      Listeners: [{ Port: 8080, Protocol: "tcp", Services: [{ Name: "db" }] }],
    }),
    "terminating-gateway": kind("The services outside the mesh that a gateway leads to.", "mesh", {
      Name: "terminating",
      Services: [{ Name: "billing" }],
    }),
    "api-gateway": kind("The listeners of an API gateway, its TLS, and limits for its services.", "mesh", {
      Name: "gateway",
      Defaults: { MaxConnections: 1024, PassiveHealthCheck: { Consecutive5xx: 5 } },
      Listeners: [{ Name: "http", Port: 8080, Protocol: "http" }],
    }),
    "http-route": kind("Routes HTTP requests from an API gateway to services.", "mesh", {
      Name: "web",
      Parents: parents,
      Rules: [{ Matches: [{ Path: { Match: "prefix", Value: "/" } }], Services: [{ Name: "web" }] }],
    }),
    "tcp-route": kind("Routes connections from an API gateway to a service.", "mesh", {
      Name: "db",
      Parents: parents,
      Services: [{ Name: "db" }],
    }),
    "file-system-certificate": kind("The files of a certificate, on the machines of API gateways.", "mesh", {
      Name: "site",
      Certificate: "/etc/ssl/site.pem",
      PrivateKey: "/etc/ssl/site-key.pem",
    }),
    "inline-certificate": kind("A certificate of API gateways, with its private key.", "mesh", {
      Name: "site",
      Certificate: "",
      PrivateKey: "",
    }),
    "jwt-provider": kind("An issuer of JSON Web Tokens, which intentions can require.", "mesh", {
      Name: "login",
      Issuer: "https://login.example.com",
      JSONWebKeySet: { Remote: { URI: "https://login.example.com/.well-known/jwks.json" } },
    }),
    "rate-limit": kind("Requests a second that each server accepts, in all and of one token.", "operator", {
      Name: "global",
      Config: { priority: true, readRate: 5000, writeRate: 500, tokenWriteRate: 100 },
    }),
    "control-plane-request-limit": kind("Requests a second that each server accepts from one address.", "operator", {
      Name: "global",
      Mode: "permissive",
      ReadRate: 500,
      WriteRate: 100,
    }),
    "bound-api-gateway": kind("The routes that an API gateway has accepted. Only the servers write it.", ""),
  }),
);

export const nameOfEntry = (entry) => entry.Name ?? entry.Kind; // the only entry of the kind mesh has no name

// For useAnyWrite.
export const RESOURCES = ["operator", "service", "intention", "mesh"];

// For usePermissions.
export function permissionsToWrite(kindName, name) {
  const resource = KINDS.get(kindName)?.resource || "mesh";
  return [["mesh", "operator"].includes(resource) ? [resource, "write"] : [resource, "write", name]];
}
