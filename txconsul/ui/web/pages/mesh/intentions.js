// Intentions, in the order in which they apply.
import { html } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { url } from "../../api.js";
import { Filters, List, matches } from "../../list.js";
import { useLive } from "../../live.js";
import { Conditions } from "./conditions.js";
import { Heading, Loaded, Nothing } from "../../parts.js";
import { address, go, useRoute } from "../../router.js";
import { loadStyles } from "../../styles.js";

await loadStyles("mesh");

const CHOICES = [
  {
    name: "access",
    label: "Access",
    options: [
      ["", "Any access"],
      ["allow", "Allow"],
      ["deny", "Deny"],
      ["app-aware", "By request"],
    ],
  },
];

export const nameOf = (name) => (name === "*" ? "all services" : name);
export const sourceOf = (name, peer) => nameOf(name) + (peer ? ` of ${peer}` : "");
export const accessOf = (intention) => intention.Action || "app-aware";

// Consul's UI names an intention by partition, namespace and name of both ends.
export const idOf = (intention) =>
  [
    intention.SourcePeer ? `peer:${intention.SourcePeer}` : "default",
    "default",
    intention.SourceName,
    "default",
    "default",
    intention.DestinationName,
  ].join(":");

export const Access = ({ access }) => html`<span class=${`state ${
  { allow: "passing", deny: "critical" }[access] || "warning"
}`}>
  ${access === "app-aware" ? "by request" : access}</span>`;

export const PermissionList = ({ permissions }) =>
  (permissions || []).map(
    ({ Action: action, HTTP: http, JWT: jwt }) => html`<div class="permission-line">
      <strong class=${action === "allow" ? "passing" : "critical"}>${action}</strong>
      <${Conditions} http=${http} jwt=${jwt} /></div>`,
  );

function Row({ dc, intention }) {
  const { SourceName: source, SourcePeer: peer, DestinationName: destination, JWT: jwt } = intention;
  return html`<li><a class="row service intention" href=${address(dc, "intentions", idOf(intention))}>
    <${Access} access=${accessOf(intention)} />
    <div class="name"><strong>${nameOf(source)}</strong><span class="soft">${peer && ` of ${peer}`} → </span>
      <strong>${nameOf(destination)}</strong></div>
    <div>${intention.Description && html`<div class="soft">${intention.Description}</div>`}
      <${PermissionList} permissions=${intention.Permissions} />
      ${jwt && html`<div class="permission-line"><strong>only if</strong><${Conditions} jwt=${jwt} /></div>`}
    </div></a></li>`;
}

// service: only those of this service.
export function IntentionList({ dc, service }) {
  const { query } = useRoute();
  const intentions = useLive(url`/v1/connect/intentions?dc=${dc}`);
  const create = html`<${Action} dc=${dc} needs=${[["intention", "write", service]]}
    run=${() => go(address(dc, "intentions", "create") + url`?destination=${service}`)}>New intention<//>`;
  return html`<div class="intention-tools"><${Filters} placeholder="Source, destination or description" choices=${CHOICES} />
    ${service && create}</div>
    <${Loaded} of=${intentions} what="Intentions">${(all) => {
      const own = (all || []).filter(
        (intention) =>
          !service ||
          [service, "*"].includes(intention.SourceName) ||
          [service, "*"].includes(intention.DestinationName),
      );
      const matching = own
        .filter((intention) => !query.access || accessOf(intention) === query.access)
        .filter((intention) =>
          matches(query.filter, intention.SourceName, intention.DestinationName, intention.Description),
        )
        .sort(
          (a, b) =>
            b.Precedence - a.Precedence ||
            a.DestinationName.localeCompare(b.DestinationName) ||
            a.SourceName.localeCompare(b.SourceName),
        );
      if (!own.length)
        return html`<${Nothing} result=${intentions}
        title="No intentions">They say which services may connect to which. Without one, the default policy of access control decides.<//>`;
      if (!matching.length) return html`<${Nothing} title="No intention matches">Change the search or the filter.<//>`;
      const row = (intention) => html`<${Row} key=${idOf(intention)} dc=${dc} intention=${intention} />`;
      return html`<${List} items=${matching} row=${row} />
        <p class="soft below">The first one that fits a connection decides.</p>`;
    }}<//>`;
}

export const Intentions = ({ dc }) => html`<${Heading} title="Intentions">
    <a class="button main" href=${address(dc, "intentions", "create")}>New intention</a><//>
  <${IntentionList} dc=${dc} />`;
