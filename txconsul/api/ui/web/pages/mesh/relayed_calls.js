// Calls to and from a datacenter that only dials out. They pass the link between the servers, and no mesh gateway.
import { send, url } from "../../data/api.js";
import { usePolled } from "../../data/polled.js";
import { readSome } from "./health_requests.js";

// Resolves to {isRelayed, isBroken} for calls between two datacenters.
async function readLink([from, to], signal) {
  const { rows: relayed } = await readSome("/v1/catalog/datacenters?relayed", signal);
  if (!relayed.includes(from) && !relayed.includes(to)) return { isRelayed: false };
  try {
    await send(url`/v1/status/leader?dc=${to}`, { signal, isStrict: true }); // any server responds, also without a leader
    return { isRelayed: true, isBroken: false };
  } catch (error) {
    if (!error.isOutage) throw error;
    return { isRelayed: true, isBroken: true };
  }
}

// targets: those of useTargetHealth, for callers in dc. Returns a function like that of useMeshGateways, which is the
// parameter otherwise, and judges all calls that are not relayed.
// Proxies keep the last instances behind a broken link, so such a target "isCutOff".
export function useRelayedCalls(dc, targets, otherwise) {
  const isRemote = (target) => !target.peer && !target.query && target.dc !== dc;
  const resultOf = usePolled(
    targets.filter(isRemote).map((target) => [dc, target.dc]),
    readLink,
    { isRemote: () => true },
  );
  return (target, own) => {
    if (!isRemote(target)) return otherwise(target, own);
    const { data: link, error } = resultOf([dc, target.dc]);
    if (!link && !error) return {};
    if (!link?.isRelayed) return otherwise(target, own);
    if (!link.isBroken) return own;
    const gatewayProblem = `The link to ${target.dc} is broken`;
    return { data: { healthy: 0, all: 1, usable: 1, ...own.data, isCutOff: true, gatewayProblem }, error };
  };
}
