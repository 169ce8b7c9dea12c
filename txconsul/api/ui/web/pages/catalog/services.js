// All services, those that need attention first, with the reason beside them.
import { html, useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import {
  GOSSIP_CHECK,
  ROWS_MAX,
  ServiceHealth,
  attention,
  hasInstanceWith,
  hasReason,
  healthByChecks,
  healthByName,
  placeOf,
  statusOf,
  useFailing,
  withOneSpelling,
} from "../../health.js";
import { ImportsNote, OfPeer, useImports } from "../../imports.js";
import { isProxy } from "../../instances.js";
import { byText } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Heading, Loaded, Nothing, Tags, plural } from "../../parts.js";
import { serviceAddress, useRoute } from "../../router.js";
import { FilteredList, Reason, Row, byStatus, sortChoice, statusChoice, valueChoices } from "./catalog_rows.js";
import { flappingNote, useFlapping } from "./check_changes.js";
import { useGatewayChecks } from "./gateway_checks.js";

const GATEWAYS = {
  "api-gateway": "API gateway",
  "ingress-gateway": "Ingress gateway",
  "mesh-gateway": "Mesh gateway",
  "terminating-gateway": "Terminating gateway",
};

const inMesh = (service) => service.ConnectedWithProxy || service.ConnectedWithGateway || service.ConnectNative;
const OF_KIND = new Map([
  ["service", (service) => !service.Kind],
  ["in-mesh", inMesh],
  ["not-in-mesh", (service) => !inMesh(service)],
]);
const KIND = {
  name: "kind",
  label: "Kind",
  options: [
    ["", "Any kind"],
    ["service", "Services"],
    ["in-mesh", "In the mesh"],
    ["not-in-mesh", "Not in the mesh"],
    [Object.keys(GATEWAYS).join(), "Gateways"],
    ...Object.entries(GATEWAYS),
  ],
  test: (service, kind) => OF_KIND.get(kind)?.(service) || service.Kind === kind,
};
const STATUS = statusChoice((service, value) =>
  value === "empty"
    ? service.status === "not checked" || (service.status === "passing" && !service.ChecksPassing)
    : service.status === value || hasInstanceWith(service.health, value),
);
const SEARCH = {
  Name: (service) => service.Name,
  Tags: (service) => service.Tags,
  PeerName: (service) => service.PeerName,
  Nodes: (service) => service.Nodes,
};
const shareOf = ({ health }) => (health.Critical || health.Warning) / health.Instances || 0;
const ORDERS = {
  Status: (a, b) => byStatus(a, b) || b.isFlapping - a.isFlapping || shareOf(b) - shareOf(a),
  Name: byText((service) => service.Name),
  Count: (a, b) => a.InstanceCount - b.InstanceCount,
};
const sourcesOf = (service) => (service.ExternalSources?.length ? service.ExternalSources : ["consul"]);

// Add status, isFlapping and health, which is like a row of useFailing, to services. Undefined until that is known.
export function useHealth(dc, services) {
  const failing = useFailing(dc, { limit: ROWS_MAX, polls: false });
  const flapping = useFlapping(dc);
  const filter = 'Status != "passing"';
  const checks = useLive(failing.data === null ? url`/v1/health/state/any?dc=${dc}&filter=${filter}` : null);
  return useMemo(() => {
    if (!services || (failing.data === undefined && !failing.error)) return undefined;
    const healthOf = failing.data ? healthByName(failing.data.Services) : healthByChecks(checks.data);
    return services.map((service) => {
      const Status = statusOf(service);
      const health = (Status !== "passing" && !service.PeerName && healthOf(service)) || { Status };
      return {
        ...service,
        health,
        status: health.Status,
        isFlapping: !service.PeerName && flapping.service(service.Name),
      };
    });
  }, [services, failing.data, failing.error, checks.data, flapping]);
}

function Why({ health }) {
  if (health.Status === "maintenance")
    return html`<${Reason} status="maintenance" where=${placeOf(health)} name="In maintenance" text=${health.Reason} />`;
  if (!health.Check) return null;
  const bySidecar = health.Sidecars === health.Critical + health.Warning;
  const others = [
    health.Critical > 0 && health.Warning > 0 && `${plural(health.Warning, "instance")} with a warning`,
    health.Maintenance > 0 && `${plural(health.Maintenance, "instance")} in maintenance`,
  ].filter(Boolean);
  return html`<${Reason} status=${health.Status} where=${bySidecar ? `${placeOf(health)} · Sidecar` : placeOf(health)}
      name=${health.Check === GOSSIP_CHECK ? "The node's agent does not respond" : health.Check}
      text=${health.Output || "no output"} />
    ${others.length > 0 && html`<div class="soft">and ${others.join(", ")}</div>`}`;
}

// service: of useHealth. children: more about it.
export function ServiceRow({ dc, service, children }) {
  const kind = GATEWAYS[service.Kind] || (inMesh(service) && "in the mesh");
  const { status } = useRoute().query; // it selects the instances too
  const to = serviceAddress(service.PeerName, dc, service.Name, "instances") + (status ? url`?status=${status}` : "");
  return html`<${Row} to=${to} title=${service.Name}
    health=${
      service.InstanceCount || service.status !== "passing"
        ? html`<${ServiceHealth} service=${service.health} />`
        : html`<span class="state absent">no instances</span>`
    } since=${hasReason(service.status) && service.health}
    isFlapping=${service.isFlapping} mark=${service.PeerName && `from ${service.PeerName}`}
    detail=${[plural(service.InstanceCount || 0, "instance"), kind].filter(Boolean).join(" · ")}>
    ${hasReason(service.status) ? html`<${Why} health=${service.health} />` : html`<${Tags} tags=${service.Tags} />`}
    ${children}<//>`;
}

// The description of a list of services; see select in list.js.
export const serviceList = (...choices) => ({
  choices: [STATUS, ...choices, sortChoice("Name", ["Count:desc", "Most instances"])],
  search: SEARCH,
  orders: ORDERS,
});

export function Services({ dc }) {
  const { query } = useRoute();
  const result = useLive(url`/v1/internal/ui/services?dc=${dc}`);
  const listed = useMemo(
    () => (result.data === undefined ? undefined : withOneSpelling((result.data || []).filter((one) => !isProxy(one)))),
    [result.data],
  );
  const services = useGatewayChecks(dc, useHealth(dc, listed));
  const statuses = (services || []).map((service) => service.status);
  const flapping = flappingNote(services?.filter((service) => service.isFlapping).length);
  const imports = useImports(dc, listed || []);
  const note = attention(statuses, plural(statuses.length, "service"), {
    ...result,
    stale: result.stale || imports.stale,
  });
  const row = (service) => html`<${OfPeer} key=${`${service.PeerName} ${service.Name}`} imports=${imports}
    peer=${service.PeerName}><${ServiceRow} dc=${dc} service=${service} /><//>`;
  return html`<${Heading} title="Services" note=${statuses.length ? note + flapping : ""} />
    <${ImportsNote} dc=${dc} imports=${imports} />
    <${Loaded} of=${{ ...result, data: services }} what="Services">${() =>
      services.length
        ? html`<${FilteredList} items=${services} what="service" placeholder="Name, tag or node"
          list=${serviceList(KIND, ...valueChoices("source", "Source", services, sourcesOf, query))}
          row=${row} />`
        : html`<${Nothing} result=${result}
          title="No services yet">Register one with <code>txconsul services register</code> or the API.<//>`}<//>`;
}
