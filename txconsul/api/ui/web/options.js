// What the page needs from the agent's configuration: metrics, dashboard, accessControl, secured.
export const options = JSON.parse(document.querySelector("meta[name=options]").content);

const meta = (name) => document.querySelector(`meta[name=${name}]`).content;

// The datacenter of the agent.
export const homeDatacenter = meta("datacenter");
// The version of the files that this page has loaded.
export const filesVersion = meta("version");
// What stands before /v1/ behind a reverse proxy. start.js has found it.
export const apiPrefix = meta("api-prefix");

// What a question about force-leave adds in a secured cluster.
export const keptCredentials = options.secured
  ? " Its certificate and token stay valid until you run txconsul operator remove-agent."
  : "";

// Fill {{Service.Name}} and {{Datacenter}} into the address of a dashboard. Values are encoded.
export function dashboardOf(service, datacenter) {
  const values = { "Service.Name": service, Datacenter: datacenter };
  return options.dashboard.replace(/\{\{\s*([\w.]+)\s*\}\}/g, (_, name) => encodeURIComponent(values[name] ?? ""));
}
