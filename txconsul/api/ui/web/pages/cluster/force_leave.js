// Removes a failed agent for good.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { read, url, write } from "../../data/api.js";
import { outage, useOutage } from "../../data/connection.js";
import { useLive } from "../../data/live.js";
import { notify } from "../../dialog.js";
import { keptCredentials } from "../../options.js";
import { onlyAtHome } from "./cluster_parts.js";

const [ALIVE, LEFT] = [1, 3]; // Serf's numbers
// The agent only tells the others, and the leader does the rest. So the result is read this often.
const READS = 10;
const PAUSE_MS = 500;

// Only a leader can take a server's vote.
const NEEDS_LEADER = "Without a leader, no server can be removed.";

const raftPath = (dc) => url`/v1/operator/raft/configuration?dc=${dc}&stale`;
const readServers = async (dc) => (await read(raftPath(dc))).Servers;

// Why the agent with this name in the LAN pool cannot be forced to leave now; empty if it can, or without a name.
export function useRefusalToLeave(dc, name) {
  const { data } = useLive(useOutage() && name && raftPath(dc));
  return data?.Servers.some(({ Node }) => Node === name) ? NEEDS_LEADER : "";
}

// Undefined if the pool has no such member.
async function statusInPool(name, wan) {
  const filter = `Name == ${JSON.stringify(name)}`;
  const members = await read(url`/v1/agent/members?filter=${filter}` + (wan ? "&wan=1" : ""));
  return members.find((member) => member.Name === name)?.Status;
}

// A sentence on what has not happened yet; empty if the agent is gone.
async function whatRemains(dc, name, wan) {
  const status = await statusInPool(name, wan);
  if (status === ALIVE) return `${name} is running, so it stays a member.`;
  if (status && status !== LEFT) return `${name} was told to leave, but has not left yet.`;
  if (wan) return "";
  const until = outage.value ? "until there is a leader" : "until the leader removes it";
  if ((await readServers(dc)).some((server) => server.Node === name && server.Voter))
    return `${name} has left the gossip pool, but keeps its vote ${until}.`;
  const checks = await read(url`/v1/health/node/${name}?dc=${dc}&stale`);
  return checks?.length ? `${name} has left the gossip pool, but it and its instances stay registered ${until}.` : "";
}

// Force an agent to leave, and say what has happened. Resolves to true if it is gone.
export async function forceToLeave(dc, name, wan = false) {
  if ((await statusInPool(name, wan)) === ALIVE)
    throw new Error(`Nothing was changed: the agent on ${name} is running.`);
  // The leader may have been lost while the question was open.
  if (!wan && outage.value && (await readServers(dc)).some(({ Node }) => Node === name))
    throw new Error(`Nothing was changed. ${NEEDS_LEADER}`);
  await write("PUT", url`/v1/agent/force-leave/${name}` + (wan ? "?wan=1" : ""));
  const look = () =>
    whatRemains(dc, name, wan).catch((error) => `${name} was told to leave. The result is not known: ${error.message}`);
  let remains = await look();
  for (let reads = 1; remains && reads < READS && !outage.value; reads++) {
    await new Promise((done) => setTimeout(done, PAUSE_MS));
    remains = await look();
  }
  notify(remains || `${name} has left.`, remains ? "warning" : "passing");
  return !remains;
}

// name: in the WAN pool with its datacenter. unavailable: a reason why it cannot be used.
export function ForceLeave({ dc, name, wan = false, unavailable }) {
  const refusal = useRefusalToLeave(dc, !wan && name);
  const question = [
    `Force ${name} to leave?`,
    `Do this only if it will not come back. Its node and services are removed from the catalog, and a server loses its vote.${keptCredentials}`,
    "Force it to leave",
  ];
  return html`<${Action} dc=${dc} needs=${[["operator", "write"]]} unavailable=${unavailable || onlyAtHome(dc) || refusal}
    question=${question} run=${() => forceToLeave(dc, name, wan)} kind="danger">Force leave…<//>`;
}
