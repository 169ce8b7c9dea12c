// What the page needs from the agent's configuration: metrics, dashboard, accessControl.
export const options = JSON.parse(document.querySelector("meta[name=options]").content);

// The datacenter of the agent.
export const homeDatacenter = document.querySelector("meta[name=datacenter]").content;

// Fill {{Service.Name}} and {{Datacenter}} into the address of a dashboard. Values are encoded.
export function dashboardOf(service, datacenter) {
  const values = { "Service.Name": service, Datacenter: datacenter };
  return options.dashboard.replace(/\{\{\s*([\w.]+)\s*\}\}/g, (_, name) => encodeURIComponent(values[name] ?? ""));
}
