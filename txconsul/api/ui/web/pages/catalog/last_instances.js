// The warning before a service loses the last instance that gets requests.
import { url } from "../../data/api.js";
import { outage } from "../../data/connection.js";
import { servingOf } from "../../data/diagnosis.js";
import { readEvenIfStale } from "../../data/live.js";
import { ROWS_MAX, healthByChecks, healthByName, withOneSpelling, worst } from "../../health.js";
import { instancesOfNode } from "../../instances.js";
import { options } from "../../options.js";
import { plural } from "../../parts.js";
import { readAgentChanges, servesPage } from "./agent_changes.js";

const NAMES_MAX = 5;
const WITHOUT_LEADER = "Without a leader, other instances may have failed or entered maintenance unnoticed.";

async function readHealth(dc) {
  try {
    return healthByName((await readEvenIfStale(url`/v1/txconsul/health/failing?dc=${dc}&limit=${ROWS_MAX}`)).Services);
  } catch (error) {
    if (error.status !== 404) throw error;
    return healthByChecks(await readEvenIfStale(url`/v1/health/state/critical?dc=${dc}`));
  }
}

// The instances on a node: [{name, ids, serves, changes}]. ids: "" for its node, its own, and those of its sidecars.
// serves: it gets requests. changes: what the agent of this page has saved for these IDs, and the catalog lacks.
async function readInstances(dc, name) {
  const node = await readEvenIfStale(url`/v1/internal/ui/node/${name}?dc=${dc}`).catch((error) => {
    if (error.status !== 404) throw error;
  });
  if (!node) return [];
  const saved = servesPage(dc, name) ? await readAgentChanges(node.Services || [], node.Checks || []) : new Map();
  return instancesOfNode(node).map(({ Service: service, checks, sidecars }) => {
    const ids = ["", service.ID, ...sidecars.map((sidecar) => sidecar.ID)];
    const changes = ids.flatMap((id) => saved.get(id)?.change ?? []);
    return {
      name: service.Service.toLowerCase(),
      ids,
      serves: ["passing", "warning"].includes(worst(checks)),
      changes,
    };
  });
}

const willStop = ({ changes }) => changes.some((change) => change !== "ended");

// The names of the services that have no other instance that gets requests.
async function servedOnlyBy(dc, { node, id }) {
  const [here, atAgent, all, healthOf] = await Promise.all([
    readInstances(dc, node),
    dc === options.agent.dc && !servesPage(dc, node) ? readInstances(dc, options.agent.node) : [],
    readEvenIfStale(url`/v1/internal/ui/services?dc=${dc}`),
    readHealth(dc),
  ]);
  const isAffected = (instance) => instance.ids.includes(id);
  const affected = here.filter((one) => isAffected(one) && (one.serves || one.changes.includes("ended")));
  const names = new Set(affected.map((instance) => instance.name));
  const ending = [...here.filter((one) => isAffected(one) || willStop(one)), ...atAgent.filter(willStop)];
  const isLast = (service) => {
    const health = healthOf(service);
    const count = ending.filter(({ name, serves }) => serves && name === service.Name.toLowerCase()).length;
    return count >= (health ? servingOf(health) : service.InstanceCount);
  };
  const services = withOneSpelling(all.filter((service) => !service.PeerName && names.has(service.Name.toLowerCase())));
  return services.filter(isLast).map((service) => service.Name);
}

// A sentence for the question before instances stop getting requests; empty if others remain.
// stops: {node, id}. Without an ID, these are all instances on the node.
export async function warningAboutLast(dc, stops) {
  try {
    const names = await servedOnlyBy(dc, stops);
    if (!names.length) return outage.value ? WITHOUT_LEADER : "";
    const more = names.length > NAMES_MAX ? [plural(names.length - NAMES_MAX, "more service")] : [];
    const list = new Intl.ListFormat("en", { type: "disjunction" }).format([...names.slice(0, NAMES_MAX), ...more]);
    return `No other instance of ${list} gets requests.`;
  } catch (error) {
    return `It is not known whether other instances get requests: ${error.message}`;
  }
}
