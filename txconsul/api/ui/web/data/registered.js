// Whether nodes and services are still in the catalog, so that nothing links to a missing page.
import { url } from "./api.js";
import { useLive } from "./live.js";

const POLLED = { polls: true, every: 3 }; // as often as the overview

// A function that says whether one of these nodes is known to be gone.
export function useGoneNodes(dc, names) {
  const filter = [...new Set(names)].map((name) => `Node == ${JSON.stringify(name)}`).join(" or ");
  const { data } = useLive(filter && url`/v1/catalog/nodes?dc=${dc}&filter=${filter}`, POLLED);
  return (name) => Boolean(data) && !data.some((node) => node.Node === name);
}

// The same for any service. Without a datacenter, nothing is requested.
export function useGoneServices(dc) {
  const { data } = useLive(dc && url`/v1/catalog/services?dc=${dc}`, POLLED);
  return (name) => Boolean(data) && !Object.hasOwn(data, name);
}
