// Changes that the agent of this page has saved, and that the catalog does not have yet, such as without a leader.
import { html, useEffect } from "../../vendor/preact-htm.js";
import { read, url } from "../../data/api.js";
import { outage, useOutage } from "../../data/connection.js";
import { readEvenIfStale, tryNow, useLive } from "../../data/live.js";
import { notify } from "../../dialog.js";
import { options } from "../../options.js";

export const servesPage = (dc, node) => options.agent.dc === dc && options.agent.node === node;
export const isServersService = (service) => service.ID === "consul"; // the leader registers it for each server

// id: of an instance, or empty for the node.
export const maintenanceID = (id) => (id ? `_service_maintenance:${id}` : "_node_maintenance");

// Behind a load balancer, another agent refuses a request with this.
export const atOwnAgent = (path) => path + url`?expect-agent=${`${options.agent.node}.${options.agent.dc}`}`;

const whenItCounts = (ongoing) =>
  ongoing
    ? "Discovery changes once there is a leader."
    : "Discovery changes once the servers accept it. If they do not, the agent's log says why.";

// Read a change of the agent back from the catalog, and say whether it has taken effect. isDone: gets the result.
export async function confirmByCatalog(path, isDone, done) {
  const hasEffect = await readEvenIfStale(path).then(isDone, () => false);
  if (hasEffect) notify(done);
  else notify(`The agent has saved the change. ${whenItCounts(outage.value)}`, "warning");
  return hasEffect;
}

// services, checks: of the agent's node, from the catalog. The result is a Map from the ID of an instance, or "" for the
// node, to {change, reason}. The changes are "started" and "ended", of maintenance, and "deregistered".
function changesOf(services, checks, ownServices, ownChecks) {
  const stored = new Set(checks.map((check) => check.CheckID));
  const ids = services.filter((service) => !isServersService(service)).map((service) => service.ID);
  const changes = new Map();
  for (const id of ownChecks && ownServices ? ["", ...ids] : []) {
    const own = ownChecks[maintenanceID(id)];
    if (id && !Object.hasOwn(ownServices, id)) changes.set(id, { change: "deregistered" });
    else if (Boolean(own) !== stored.has(maintenanceID(id)))
      changes.set(id, { change: own ? "started" : "ended", reason: own?.Notes });
  }
  return changes;
}

// The changes, read once. There are none if the agent does not tell, such as behind a load balancer.
export async function readAgentChanges(services, checks) {
  const own = ["services", "checks"].map((what) => read(atOwnAgent(`/v1/agent/${what}`)).catch(() => null));
  return changesOf(services, checks, ...(await Promise.all(own)));
}

// The changes of the services and checks that a page shows of a node.
export function useAgentChanges(dc, node, services, checks) {
  const isLocal = servesPage(dc, node);
  const ownChecks = useLive(isLocal && atOwnAgent("/v1/agent/checks"), { polls: true }).data;
  const ownServices = useLive(isLocal && atOwnAgent("/v1/agent/services"), { polls: true }).data;
  const changes = changesOf(services, checks, ownServices, ownChecks);
  useEffect(() => {
    if (changes.size) tryNow(); // the agent is only polled, so the catalog may be the newer one
  }, [changes.size]);
  return changes;
}

const TITLES = {
  started: (name) => `The agent has saved the start of the maintenance of ${name}`,
  ended: (name) => `The agent has saved the end of the maintenance of ${name}`,
  deregistered: (name) => `${name} is not registered at its agent`,
};
const TO_KEEP = html`To keep it, register it again with <code>txconsul services register</code>, or run ${" "}
  <code>txconsul reload</code> if a configuration file defines it.`;

// changes: of useAgentChanges.
export function AgentChanges({ changes }) {
  const ongoing = useOutage();
  return [...changes].map(
    ([id, { change, reason }]) => html`<div class="note warning" key=${id}><span>
      <strong>${TITLES[change](id || `node ${options.agent.node}`)}</strong><br />${reason && html`${reason}<br />`}
      ${whenItCounts(ongoing)} ${change === "deregistered" && TO_KEEP}</span></div>`,
  );
}
