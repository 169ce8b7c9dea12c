// Which services of an API gateway get requests from its routes.
import { url } from "../../data/api.js";
import { readEvenIfStale } from "../../data/live.js";
import { usePolled } from "../../data/polled.js";

const ORDER = ["some", undefined, "conflict", "unused"]; // of a service's shares, the first one counts

const isSame = (a, b) => a.Kind === b.Kind && a.Name === b.Name;

// route: undefined if the token may not read it.
function shareByWeight(route, service) {
  if (!route) return undefined;
  const hasWeight = ({ Name, Weight }) => Name === service && Weight !== 0;
  return route.Rules?.some((rule) => rule.Services?.some(hasWeight)) ? "some" : "unused";
}

// A Map from the name of each service, in lower case, to {share, problem}.
async function readShares({ dc, name }, signal) {
  const read = (path) => readEvenIfStale(path + url`?dc=${dc}`, { signal });
  const { Status: status } = await read(url`/v1/config/api-gateway/${name}`);
  const { Listeners: listeners, Services: services } = await read(url`/v1/config/bound-api-gateway/${name}`);
  const httpRoutes = new Map((await read("/v1/config/http-route")).map((route) => [route.Name, route]));
  const conflicts = (status?.Conditions || []).filter(({ Type, Status }) => Type === "Conflicted" && Status === "True");
  const shareAt = (listener, route, service) => {
    const conflict = conflicts.find(({ Resource }) => Resource?.SectionName === listener.Name);
    if (conflict) return { share: "conflict", problem: `Listener ${listener.Name}: ${conflict.Message}` };
    return { share: route.Kind === "http-route" ? shareByWeight(httpRoutes.get(route.Name), service) : "some" };
  };
  const listenersOf = (route) => (listeners || []).filter(({ Routes }) => Routes?.some((one) => isSame(one, route)));
  return new Map(
    Object.entries(services || {}).map(([service, routes]) => {
      const all = (routes || []).flatMap((route) => listenersOf(route).map((one) => shareAt(one, route, service)));
      return [service.toLowerCase(), all.sort((a, b) => ORDER.indexOf(a.share) - ORDER.indexOf(b.share))[0]];
    }),
  );
}

// callers: [{Name, Kind}]. Returns a function from one of them and a service that it calls to {share, problem}.
export function useShares(dc, callers) {
  const isGateway = ({ Kind }) => Kind === "api-gateway";
  const questionOf = ({ Name: name }) => ({ dc, name });
  const resultOf = usePolled(callers.filter(isGateway).map(questionOf), readShares);
  return (caller, called) => {
    if (!isGateway(caller)) return { share: "some" };
    const { data, error } = resultOf(questionOf(caller));
    return data?.get(called.Name.toLowerCase()) || { share: data || error ? undefined : "loading" };
  };
}
