// Intentions, in the order in which they apply.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { Filters, List, matches } from "../list.js";
import { useLive } from "../live.js";
import { Heading, Loaded, Nothing, plural } from "../parts.js";
import { address, useRoute } from "../router.js";
import { loadStyles } from "../styles.js";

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

// service: only those of this service.
export function IntentionList({ dc, service }) {
  const { query } = useRoute();
  const intentions = useLive(url`/v1/connect/intentions?dc=${dc}`);
  return html`<${Filters} placeholder="Source, destination or description" choices=${CHOICES} />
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
      return html`<${List} items=${matching} row=${(intention) => html`<li key=${idOf(intention)}>
        <a class="row service intention" href=${address(dc, "intentions", idOf(intention))}>
          <${Access} access=${accessOf(intention)} />
          <div class="name"><strong>${nameOf(intention.SourceName)}</strong>${
            intention.SourcePeer && html`<span class="soft"> of ${intention.SourcePeer}</span>`
          }<span class="soft"> → </span>
            <strong>${nameOf(intention.DestinationName)}</strong></div>
          <div class="soft">${
            intention.Description ||
            (intention.Permissions?.length ? plural(intention.Permissions.length, "permission") : "")
          }</div></a></li>`} />
        <p class="soft below">The first one that fits a connection decides.</p>`;
    }}<//>`;
}

export const Intentions = ({ dc }) => html`<${Heading} title="Intentions">
    <a class="button main" href=${address(dc, "intentions", "create")}>New intention</a><//>
  <${IntentionList} dc=${dc} />`;
