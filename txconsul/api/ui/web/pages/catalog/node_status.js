// The status of a node, also while no leader updates the catalog.
import { worst } from "../../health.js";
import { agentState, isGossipCheck, ownChecks } from "../../instances.js";

const LOST = {
  Status: "critical",
  Output: "Gossip has lost the agent. Only a leader can write that into the catalog.",
  awaitsLeader: true,
};

// The checks as a leader would have written them. isGone: of useGoneAgents.
export const checksByGossip = (checks, isGone) =>
  checks.map((check) =>
    isGossipCheck(check) && check.Status !== "critical" && isGone(check) ? { ...check, ...LOST } : check,
  );

// A node with such checks.
export const nodeByGossip = (node, isGone) =>
  isGone(node) ? { ...node, Checks: checksByGossip(node.Checks || [], isGone) } : node;

// The status of a node follows from its own checks, not from those of its services. unseen: of useUnseen.
export function statusOfNode(node, unseen) {
  const checks = ownChecks(node);
  const status = worst(checks);
  if (status === "passing" && !node.PeerName && unseen.has(node.Node)) return "unseen";
  return status === "critical" && agentState(checks) === "failed" ? "failed" : status;
}
