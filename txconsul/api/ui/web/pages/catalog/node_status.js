// The status of a node, also while no leader updates the catalog.
import { worst } from "../../health.js";
import { agentState, checksByGossip, ownChecks } from "../../instances.js";

// A node with the checks of checksByGossip.
export const nodeByGossip = (node, isGone) =>
  isGone(node) ? { ...node, Checks: checksByGossip(node.Checks || [], isGone) } : node;

// The status of a node follows from its own checks, not from those of its services. unseen: of useUnseen.
export function statusOfNode(node, unseen) {
  const checks = ownChecks(node);
  const status = worst(checks);
  if (status === "passing" && !node.PeerName && unseen.has(node.Node)) return "unseen";
  return status === "critical" && agentState(checks) === "failed" ? "failed" : status;
}
