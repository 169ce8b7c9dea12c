// The members of the gossip pools, with their versions.
import { html, useState } from "../../vendor/preact-htm.js";
import { Filters, matches } from "../../list.js";
import { usePool, versionsOf } from "../../data/members.js";
import { homeDatacenter as home } from "../../options.js";
import { Empty, Heading, Loaded, Nothing, Tabs, plural } from "../../parts.js";
import { address, useRoute } from "../../router.js";
import { AddAgent } from "./add_agent.js";
import { Current, DialsOut, Sign, Table } from "./cluster_parts.js";
import { ForceLeave } from "./force_leave.js";

const POLL_SECONDS = 5;
const STEP = 100; // rows that are shown at first, and added on request
// By Serf's number: [word, sign, place in the list]
const STATUSES = {
  1: ["alive", "passing", 3],
  2: ["leaving", "warning", 1],
  3: ["left", "left", 4],
  4: ["failed", "critical", 0],
};
const COLUMNS = [
  ["Member"],
  ["Status"],
  ["Role", "wide"],
  ["Address", "wide"],
  ["Version", "wide"],
  ["Actions", "end"],
];
const CHOICES = [
  {
    name: "status",
    label: "Status",
    options: [["", "Any status"], ...Object.values(STATUSES).map(([word]) => [word, word])],
  },
  { name: "role", label: "Role", options: [["", "Any role"], ...["server", "client"].map((role) => [role, role])] },
];

function describe({ Name, Addr, Port, Status, Tags }) {
  const [status, sign, place] = STATUSES[Status] || ["not known", "unknown", 2];
  return {
    name: Name,
    at: `${Addr.includes(":") ? `[${Addr}]` : Addr}:${Port}`,
    status,
    sign,
    place,
    role: Tags?.role === "consul" ? "server" : "client",
    isReplica: Boolean(Tags?.read_replica),
    dc: Tags?.dc,
    hasDialOut: Boolean(Tags?.ft_do),
    ...versionsOf(Tags?.build),
  };
}

// "5 alive, 1 failed"
function countsOf(members, name) {
  const counts = new Map();
  for (const member of members) counts.set(member[name], (counts.get(member[name]) || 0) + 1);
  return [...counts];
}

function Member({ dc, wan, member, unavailable, closed }) {
  const node = wan ? member.name.slice(0, member.name.lastIndexOf(".")) : member.name;
  const name = html`<strong>${member.name}</strong>`;
  return html`<tr>
    <th scope="row">${member.status === "left" ? name : html`<a href=${address(member.dc || dc, "nodes", node)}>${name}</a>`}
      ${closed.has(member.dc) && html`<${DialsOut} />`}
      <div class="soft narrow">${member.role} · ${member.version}</div></th>
    <td><span class="signed"><${Sign} status=${member.sign} />${member.status}</span></td>
    <td class="wide">${member.isReplica ? "read replica" : member.role}</td>
    <td class="wide"><code>${member.at}</code></td>
    <td class="wide">${member.version}${member.compatible && html` <span class="soft">as ${member.compatible}</span>`}</td>
    <td class="end">${
      ["failed", "leaving"].includes(member.status) &&
      html`<${ForceLeave} dc=${wan ? home : dc} name=${member.name} wan=${wan} unavailable=${unavailable} />`
    }</td></tr>`;
}

function MemberTable({ members, ...properties }) {
  const { query } = useRoute();
  const [count, setCount] = useState(STEP);
  const found = members
    .filter((member) => ["status", "role"].every((name) => !query[name] || query[name] === member[name]))
    .filter((member) => matches(query.filter, member.name, member.at, member.version))
    .sort((a, b) => a.place - b.place || (a.role === "client") - (b.role === "client")); // they come sorted by name
  if (!found.length) return html`<${Empty} title="No member matches">Change the search or the filters.<//>`;
  // The setting of one server is enough for its datacenter.
  const closed = new Set(members.filter((one) => one.hasDialOut && one.status !== "left").map((one) => one.dc));
  const row = (member) => html`<${Member} key=${member.name} member=${member} closed=${closed} ...${properties} />`;
  return html`<${Table} columns=${COLUMNS} kind="members">${found.slice(0, count).map(row)}<//>
    ${
      found.length > count &&
      html`<p class="below"><button onClick=${() => setCount(count + STEP)}>Show more</button></p>`
    }`;
}

export function Members({ dc, pool = "lan" }) {
  const wan = pool === "wan";
  const result = usePool(dc, wan, POLL_SECONDS);
  const members = (result.data || []).map(describe);
  const note = countsOf(members, "status").map(([status, count]) => `${count.toLocaleString("en")} ${status}`);
  const present = members.filter((member) => member.status !== "left");
  const versions = countsOf(present, "version").map(([version, count]) => `${plural(count, "agent")} with ${version}`);
  const tabs = [
    ["lan", address(dc, "members"), "LAN"],
    ["wan", address(dc, "members", "wan"), "WAN"],
  ];
  const unavailable = wan && !result.isMember ? "Open the web UI of a server to do this in the WAN pool." : "";
  const list = () => html`<${Filters} placeholder="Name, address or version" choices=${CHOICES} />
    <${Current} of=${result}>
      <${MemberTable} dc=${dc} wan=${wan} members=${members} unavailable=${unavailable} /><//>
    <p class="soft below">${versions.join(", ")}${result.filtered && ". Your token may not read the other members."}</p>`;
  return html`<${Heading} title="Gossip members" note=${note.join(", ")}><${AddAgent} dc=${dc} /><//>
    <${Tabs} tabs=${tabs} at=${wan ? "wan" : "lan"} />
    <${Loaded} of=${result} what="The members">${() =>
      members.length
        ? list()
        : html`<${Nothing} result=${result} title="No members">This pool is not in use.<//>`}<//>`;
}
