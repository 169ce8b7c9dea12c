// The servers: leader, voters, health, fault tolerance, versions.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { Facts, Heading, Loaded, Status, plural } from "../parts.js";
import { address } from "../router.js";

// The catalog in numbers. The servers count now and then; before that there is nothing.
function numbers(catalog) {
  return [
    ["Nodes", catalog?.Nodes],
    ["Services", catalog?.Services],
    ["Checks", catalog?.Checks],
  ]
    .filter(([, rows]) => rows?.length)
    .map(([name, rows]) => {
      const sum = (status) => rows.reduce((all, row) => all + (row[status] || 0), 0);
      return [name, `${sum("Passing")} passing, ${sum("Warning")} warning, ${sum("Critical")} critical`];
    });
}

export function Servers({ dc }) {
  const state = useLive(url`/v1/operator/autopilot/state?dc=${dc}`);
  const catalog = useLive(url`/v1/internal/ui/catalog-overview?dc=${dc}`).data;
  return html`<${Heading} title="Servers" />
    <${Loaded} of=${state} what="The servers">${(autopilot) => {
      const servers = Object.values(autopilot.Servers || {}).sort(
        (a, b) => a.Healthy - b.Healthy || a.Name.localeCompare(b.Name),
      );
      const spare = autopilot.FailureTolerance;
      return html`<div class="cards">
          <div class="card"><${Status} status=${autopilot.Healthy ? "passing" : "critical"} />
            <strong>${autopilot.Healthy ? "All servers are healthy" : "Some servers are not healthy"}</strong></div>
          <div class="card"><${Status} status=${spare ? "passing" : "warning"} />
            <strong>${spare ? `${plural(spare, "server")} can fail` : "No server can fail"}</strong>
            <p class="soft">while the cluster keeps working</p></div></div>
        <section><ul class="list">${servers.map(
          (server) => html`<li key=${server.ID}>
          <a class="row service" href=${address(dc, "nodes", server.Name)}>
          <${Status} status=${server.Healthy ? "passing" : "critical"} />
          <div class="name"><strong>${server.Name}</strong>${
            server.ID === autopilot.Leader && html` <span class="tag yours">leader</span>`
          }<div class="soft">${server.Address}</div></div>
          <div class="soft">${server.NodeType || server.Status} · ${server.NodeStatus} · Consul ${server.Version}<br />
            ${server.ID === autopilot.Leader ? "" : `last contact with the leader ${server.LastContact} ago · `}${`index ${server.LastIndex.toLocaleString(
              "en",
            )}`}
          </div></a></li>`,
        )}</ul></section>
        <section><${Facts} facts=${[
          ["Voters", String((autopilot.Voters || []).length)],
          ["Servers", String(servers.length)],
          ...numbers(catalog),
        ]} /></section>`;
    }}<//>`;
}
