// The warning before DNS or the mesh loses the last instance of a service.
import { url } from "../../data/api.js";
import { outage } from "../../data/connection.js";
import { readEvenIfStale } from "../../data/live.js";
import { instancesOfNode, isProxy, keyOf } from "../../instances.js";
import { options } from "../../options.js";
import { plural } from "../../parts.js";
import { readAgentChanges, servesPage } from "./agent_changes.js";

const NAMES_MAX = 5;
const WITHOUT_LEADER = "Without a leader, other instances may have failed or entered maintenance unnoticed.";
// The ways to a service, by their names in /v1/health.
const [DNS, MESH] = ["service", "connect"];
const SENTENCES = {
  all: (names) => `No other instance of ${names} gets requests.`,
  [MESH]: (names) => `No other instance of ${names} gets requests through the mesh.`,
  [DNS]: (names) => `No other instance of ${names} is in DNS.`,
};

// Where requests arrive on a node: [{name, way, key, ids, changes}]. ids: of what stops it; "" is its node.
// changes: what the agent of this page has saved for these IDs, and the catalog lacks.
async function readEndpoints(dc, nodeName) {
  const node = await readEvenIfStale(url`/v1/internal/ui/node/${nodeName}?dc=${dc}`).catch((error) => {
    if (error.status !== 404) throw error;
  });
  if (!node) return [];
  const saved = servesPage(dc, nodeName) ? await readAgentChanges(node.Services || [], node.Checks || []) : new Map();
  const served = Map.groupBy(
    instancesOfNode(node).flatMap(({ Service, sidecars }) => sidecars.map(({ ID }) => [ID, Service.ID])),
    ([sidecar]) => sidecar,
  );
  return (node.Services || []).flatMap((service) => {
    const pairs = served.get(service.ID);
    const ids = ["", ...(pairs?.length === 1 ? pairs[0] : [service.ID])]; // a sidecar stops with its only instance
    const endpoint = {
      key: keyOf(node.Node, service.ID),
      ids,
      changes: ids.flatMap((id) => saved.get(id)?.change ?? []),
    };
    if (isProxy(service)) return { ...endpoint, name: service.Proxy.DestinationServiceName, way: MESH };
    const ways = service.Connect?.Native ? [DNS, MESH] : [DNS];
    return ways.map((way) => ({ ...endpoint, name: service.Service, way }));
  });
}

// The keys of the endpoints that get a service's requests on one way.
async function readServing(dc, name, way) {
  const entries = await readEvenIfStale(url`/v1/health/${way}/${name}?dc=${dc}`);
  return (entries || [])
    .filter(({ Service }) => way === DNS || Service.Kind !== "terminating-gateway") // it only passes requests on
    .filter(({ Checks }) => Checks.every(({ Status }) => Status !== "critical"))
    .map(({ Node, Service }) => keyOf(Node.Node, Service.ID));
}

// What a service loses, as a key of SENTENCES; undefined if nothing. affected: its endpoints that the user stops.
// ending: the keys of all endpoints that stop.
async function lossOf(dc, affected, ending) {
  const lookAt = async (way) => {
    const serving = await readServing(dc, affected[0].name, way);
    const serves = (one) => one.way === way && (serving.includes(one.key) || one.changes.includes("ended"));
    const remains = serving.some((key) => !ending.has(key));
    return { way, remains, isLost: !remains && affected.some(serves) };
  };
  const ways = await Promise.all([DNS, MESH].map(lookAt));
  const lost = ways.find(({ isLost }) => isLost);
  return lost && (ways.some(({ remains }) => remains) ? lost.way : "all");
}

// [{name, loss}] of the services that lose their last instance on some way.
async function lossesOf(dc, { node, id }) {
  const [here, atAgent] = await Promise.all([
    readEndpoints(dc, node),
    dc === options.agent.dc && !servesPage(dc, node) ? readEndpoints(dc, options.agent.node) : [],
  ]);
  const affected = here.filter(({ ids }) => ids.includes(id));
  const stopped = [...here, ...atAgent].filter(({ changes }) => changes.some((change) => change !== "ended"));
  const ending = new Set([...affected, ...stopped].map(({ key }) => key));
  const services = [...Map.groupBy(affected, ({ name }) => name.toLowerCase()).values()];
  const withLoss = async (endpoints) => ({ name: endpoints[0].name, loss: await lossOf(dc, endpoints, ending) });
  return (await Promise.all(services.map(withLoss))).filter(({ loss }) => loss);
}

function sentenceOf([loss, services]) {
  const names = services.map(({ name }) => name).sort();
  const more = names.length > NAMES_MAX ? [plural(names.length - NAMES_MAX, "more service")] : [];
  return SENTENCES[loss](
    new Intl.ListFormat("en", { type: "disjunction" }).format([...names.slice(0, NAMES_MAX), ...more]),
  );
}

// Sentences for the question before instances stop getting requests; empty if others remain.
// stops: {node, id}. Without an ID, these are all instances on the node.
export async function warningAboutLast(dc, stops) {
  try {
    const losses = await lossesOf(dc, stops);
    if (!losses.length) return outage.value ? WITHOUT_LEADER : "";
    return [...Map.groupBy(losses, ({ loss }) => loss)].map(sentenceOf).join(" ");
  } catch (error) {
    return `It is not known whether other instances get requests: ${error.message}`;
  }
}
