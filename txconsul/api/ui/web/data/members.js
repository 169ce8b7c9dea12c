// The members of the gossip pools, and the programs that they run.
import { useMemo } from "../vendor/preact-htm.js";
import { url } from "./api.js";
import { useLive } from "./live.js";
import { homeDatacenter as home } from "../options.js";

const VERSIONS_SECONDS = 60;
const GONE_SECONDS = 3;
const ALIVE = 1; // Serf's number

// A build is "1.21.4:txconsul-0.2.0+features", or Consul's version with its commit.
export function versionsOf(build = "") {
  const [consul, rest = ""] = build.split(":");
  const own = rest.match(/^txconsul-([^+]+)/);
  if (own) return { version: `txconsul ${own[1]}`, compatible: `Consul ${consul}` };
  return { version: consul ? `Consul ${consul}` : "not known" };
}

// The agent knows its own pools. For the others it asks a server. every: the seconds between two polls.
// Without a datacenter, nothing is requested. inSidebar: as for useLive.
export function usePool(dc, wan, every, inSidebar) {
  const options = { polls: true, every, inSidebar };
  const own = useLive(wan ? "/v1/agent/members?wan=1" : dc === home ? "/v1/agent/members" : null, options);
  const isMember = wan ? own.data !== null : dc === home;
  const remote = useLive(isMember || !dc ? null : url`/v1/txconsul/members?dc=${dc}` + (wan ? "&wan" : ""), options);
  if (isMember) return { ...own, isMember };
  if (/can't find method/.test(remote.error?.message)) {
    return {
      error: new Error("A server of Consul does not tell them. Run txconsul members there."),
    };
  }
  const filtered = remote.filtered || remote.data?.Filtered;
  return { ...remote, filtered, data: remote.data && (remote.data.Members || []) };
}

// A function that says whether gossip has lost the agent of a node. Only a leader writes that into the catalog, so it
// counts while the nodes are stale. every, inSidebar: as for useLive.
export function useGoneAgents(dc, stale, { every = GONE_SECONDS, inSidebar } = {}) {
  const { data: members } = usePool(stale ? dc : null, false, every, inSidebar);
  return useMemo(() => {
    const names = new Set(
      (members || []).filter(({ Status }) => Status !== ALIVE).map(({ Name }) => Name.toLowerCase()),
    );
    return (node) => !node.PeerName && names.has(node.Node.toLowerCase());
  }, [members]);
}

// A result of useWorstOfCatalog with the nodes whose agents gossip has lost, as on the page of nodes.
// options: those of useLive.
export function useWithGoneAgents(dc, result, isOld, options) {
  const isGone = useGoneAgents(dc, isOld, options);
  const ofNodes = useLive(isOld && url`/v1/health/state/any?dc=${dc}&filter=${'ServiceID == ""'}`, options).data;
  const hasAgent = (checks) => checks.some((check) => check.CheckID === "serfHealth");
  const gone = [...Map.groupBy((ofNodes || []).filter(isGone), (check) => check.Node)]
    .filter(([, checks]) => hasAgent(checks) && checks.every((check) => check.Status === "passing"))
    .map(([Name]) => ({ Name, Status: "failed" }));
  if (!result.data || !gone.length) return result;
  const { FailingNodes, Nodes } = result.data;
  const nodes = { FailingNodes: FailingNodes + gone.length, Nodes: [...gone, ...(Nodes || [])] };
  return { ...result, data: { ...result.data, ...nodes } };
}

// A function from a node of the catalog to its version, such as "txconsul 0.2.0". The catalog alone cannot tell: there
// an agent of txconsul has the version of Consul that it is compatible with.
export function useVersions(dc) {
  const { data: members, error } = usePool(dc, false, VERSIONS_SECONDS);
  return useMemo(() => {
    const builds = new Map((members || []).map((member) => [member.Name.toLowerCase(), member.Tags?.build]));
    return (node) => {
      const build = !node.PeerName && builds.get(node.Node.toLowerCase());
      if (build) return versionsOf(build).version;
      const compatible = (members !== undefined || error) && node.Meta?.["consul-version"];
      return compatible ? `compatible with Consul ${compatible}` : "";
    };
  }, [members, Boolean(error)]);
}
