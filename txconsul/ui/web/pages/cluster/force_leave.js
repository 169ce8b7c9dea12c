// The button that removes a failed agent for good.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url, write } from "../../data/api.js";
import { keptCredentials } from "../../options.js";
import { onlyAtHome } from "./cluster_parts.js";

// name: in the WAN pool with its datacenter. unavailable: a reason why it cannot be used.
export function ForceLeave({ dc, name, wan = false, unavailable }) {
  const question = [
    `Force ${name} to leave?`,
    `Do this only if it will not come back. Its node and services are removed from the catalog, and a server loses its vote.${keptCredentials}`,
    "Force it to leave",
  ];
  const run = () => write("PUT", url`/v1/agent/force-leave/${name}` + (wan ? "?wan=1" : ""));
  return html`<${Action} dc=${dc} needs=${[["operator", "write"]]} unavailable=${unavailable || onlyAtHome(dc)}
    question=${question} run=${run} done=${`${name} was forced to leave.`} kind="danger">Force leave…<//>`;
}
