// Which services of an API gateway get requests from its routes.
import { url } from "../../data/api.js";
import { readEvenIfStale } from "../../data/live.js";
import { usePolled } from "../../data/polled.js";

const ORDER = ["some", undefined, "conflict", "unreached", "unused"]; // of a service's shares, the first one counts
const ANY_REQUEST = { Path: { Match: "prefix", Value: "/" } };

const isSame = (a, b) => a.Kind === b.Kind && a.Name === b.Name;

// A text for each combination of a host and a match that a rule has at a listener.
const conditionsOf = (listener, { Hostnames: hosts }, { Matches: matches }) =>
  (hosts?.length ? hosts : [listener?.Hostname || "*"]).flatMap((host) =>
    (matches?.length ? matches : [ANY_REQUEST]).map(({ Path, Method, Headers, Query }) =>
      JSON.stringify([host.toLowerCase(), Path?.Match, Path?.Value, Method || "", Headers || [], Query || []]),
    ),
  );

// A Map from each rule of a listener's HTTP routes to the route that gets all its requests instead, if there is one.
// Among rules with equal conditions, the first one of the oldest route counts.
function takenRules(listener, routes) {
  const [first, taken] = [new Map(), new Map()];
  for (const route of routes.toSorted((a, b) => a.CreateIndex - b.CreateIndex)) {
    for (const rule of route.Rules || []) {
      const conditions = conditionsOf(listener, route, rule);
      if (conditions.every((one) => first.has(one))) taken.set(rule, first.get(conditions[0]));
      for (const one of conditions) if (!first.has(one)) first.set(one, route);
    }
  }
  return taken;
}

// route: undefined if the token may not read it.
function shareByRules(route, service, taken) {
  if (!route) return { share: undefined };
  const hasWeight = ({ Name, Weight }) => Name === service && Weight !== 0;
  const rules = (route.Rules || []).filter((rule) => rule.Services?.some(hasWeight));
  if (!rules.length) return { share: "unused" };
  if (rules.some((rule) => !taken.has(rule))) return { share: "some" };
  return { share: "unreached", problem: `An earlier rule of the route ${taken.get(rules[0]).Name} gets its requests` };
}

// A Map from the name of each service, in lower case, to {share, problem}.
async function readShares({ dc, name }, signal) {
  const read = (path) => readEvenIfStale(path + url`?dc=${dc}`, { signal });
  const { Status: status, Listeners: defined } = await read(url`/v1/config/api-gateway/${name}`);
  const { Listeners: listeners, Services: services } = await read(url`/v1/config/bound-api-gateway/${name}`);
  const httpRoutes = new Map((await read("/v1/config/http-route")).map((route) => [route.Name, route]));
  const conflicts = (status?.Conditions || []).filter(({ Type, Status }) => Type === "Conflicted" && Status === "True");
  const takenAt = new Map(
    (listeners || []).map(({ Name, Routes }) => {
      const listener = defined?.find((one) => one.Name === Name);
      const routes = (Routes || []).flatMap((route) => httpRoutes.get(route.Name) ?? []);
      return [Name, takenRules(listener, routes)];
    }),
  );
  const shareAt = (listener, route, service) => {
    const conflict = conflicts.find(({ Resource }) => Resource?.SectionName === listener.Name);
    if (conflict) return { share: "conflict", problem: `Listener ${listener.Name}: ${conflict.Message}` };
    if (route.Kind !== "http-route") return { share: "some" };
    return shareByRules(httpRoutes.get(route.Name), service, takenAt.get(listener.Name));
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
