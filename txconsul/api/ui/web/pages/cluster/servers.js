// The servers: leader, voters, zones, health, fault tolerance, versions. It needs no leader.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { read, send, url, write } from "../../data/api.js";
import { findingsOf, useDiagnosis } from "../../data/diagnosis.js";
import { notify } from "../../dialog.js";
import { Empty, Heading, Loaded } from "../../parts.js";
import { address } from "../../router.js";
import { Ago, dateOf, duration } from "../../time.js";
import { AddAgent } from "./add_agent.js";
import { Current, DialsOut, Sign, Table, Tile, Tiles } from "./cluster_parts.js";
import { FeatureGates } from "./feature_gates.js";
import { Findings } from "./findings.js";
import { ForceLeave } from "./force_leave.js";
import { Condition, ServersTile, roleOf, signOf } from "./server_state.js";

const MILLISECOND_NS = 1e6;
const SNAPSHOT_SECONDS = 300; // for which the leader may work before it sends something
const DOWNLOAD_MS = 60000; // for which the browser may read a snapshot from memory
const COLUMNS = [
  ["Server"],
  ["Status"],
  ["Role", "wide"],
  ["Zone", "wide"],
  ["Version", "wide"],
  ["Last contact", "wide number"],
  ["Actions", "end"],
];

// Without a leader, any server gives its own state.
function DownloadSnapshot({ dc, stale }) {
  const source = stale ? "There is no leader, so it comes from any server and may lack the latest changes. " : "";
  const question = [
    "Download a snapshot?",
    `${source}It has the whole state of ${dc}, with all tokens and keys.`,
    "Download",
  ];
  const run = async () => {
    const path = url`/v1/snapshot?dc=${dc}` + (stale ? "&stale" : "");
    const response = await send(path, { seconds: SNAPSHOT_SECONDS }).catch((error) => {
      throw new Error(`The snapshot from the servers of ${dc} has not arrived. ${error.message}`);
    });
    const href = URL.createObjectURL(await response.blob());
    const time = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
    Object.assign(document.createElement("a"), { href, download: `consul-${dc}-${time}.snap` }).click();
    setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_MS);
  };
  return html`<${Action} dc=${dc} needs=${[["acl", "write"]]} question=${question} run=${run}
    done="The snapshot is downloaded.">Download a snapshot…<//>`;
}

// Transfer leadership, and read back who has it. The response does not tell: a server may take over too late for it,
// and another one may win the election.
async function transferTo(dc, { ID: id, Name: name }) {
  const failure = await write("POST", url`/v1/operator/raft/transfer-leader?dc=${dc}&id=${id}`).then(
    () => "another server has won the election",
    (error) => error.reason.replaceAll(id, name).replace(/\.$/, ""),
  );
  const { Servers: servers } = await read(url`/v1/operator/raft/configuration?dc=${dc}`).catch((error) => {
    throw new Error(`It is not known whether ${name} has become the leader: ${error.message}`);
  });
  const leader = servers.find((server) => server.Leader)?.Node;
  if (leader !== name) throw new Error(`${name} has not become the leader: ${failure}. The leader is ${leader}.`);
}

const transferred = (name) => `Leadership was transferred to ${name}.`;

// setLate: gets the name of the server after a transfer has failed.
function MakeLeader({ dc, server, setLate }) {
  const question = [
    `Transfer leadership to ${server.Name}?`,
    "Writes wait for a moment while it takes over.",
    "Transfer",
  ];
  const run = () => {
    setLate(null);
    return transferTo(dc, server).catch((error) => {
      setLate(server.Name);
      throw error;
    });
  };
  return html`<${Action} dc=${dc} needs=${[["operator", "write"]]} question=${question}
    run=${run} done=${transferred(server.Name)}>Make leader…<//>`;
}

function lastContact({ Role: role, LastContact: nanoseconds }) {
  if (role === "leader") return "";
  if (typeof nanoseconds !== "number") return html`<span class="soft">not known</span>`;
  const milliseconds = Math.round(nanoseconds / MILLISECOND_NS);
  return milliseconds < 2000 ? `${milliseconds} ms` : duration(milliseconds / 1000);
}

function Server({ dc, server, leader, hasZones, setLate }) {
  const name = html`<strong>${server.Name}</strong>`;
  const removed = dateOf(server.RemovedAt) && html`<div class="soft"><${Ago} time=${server.RemovedAt} /></div>`;
  return html`<tr>
    <th scope="row">${server.Role === "removed" ? name : html`<a href=${address(dc, "nodes", server.Name)}>${name}</a>`}
      ${server.DialsOut && html`<${DialsOut} />`}
      <div class="soft wide">${server.Address}</div><div class="soft narrow">${[roleOf(server), server.Zone, server.Version].filter(Boolean).join(" · ")}</div></th>
    <td><span class="signed"><${Sign} status=${signOf(server)} /><span><${Condition} server=${server} leader=${leader} /></span></span></td>
    <td class="wide"><span class=${server.Role === "leader" ? "tag yours" : ""}>${roleOf(server)}</span>${removed}</td>
    ${hasZones && html`<td class="wide">${server.Zone || html`<span class="soft">none</span>`}</td>`}
    <td class="wide">${server.Version || html`<span class="soft">not known</span>`}</td>
    <td class="wide number">${lastContact(server)}</td>
    <td class="end">${server.Role === "voter" && server.Healthy && server.ID && html`<${MakeLeader} dc=${dc} server=${server} setLate=${setLate} />`}
      ${server.Status === "failed" && html`<${ForceLeave} dc=${dc} name=${server.Name} />`}</td></tr>`;
}

function Raft({ diagnosis }) {
  const { Leader: leader, FailureTolerance: spare, Servers: servers } = diagnosis.Summary;
  const voters = servers.filter((server) => ["leader", "voter"].includes(server.Role)).length;
  const isKnown = typeof spare === "number";
  return html`<${Tiles}><${ServersTile} diagnosis=${diagnosis} />
    <${Tile} title="Leader" value=${leader || "–"} status=${leader ? null : "critical"}
      note=${leader ? "" : isKnown ? "There is none" : "Not known"} />
    <${Tile} title="Voters" value=${voters || "–"}
      note=${voters ? `A quorum needs ${Math.floor(voters / 2) + 1}` : "Not known"} /><//>`;
}

function State({ dc, diagnosis }) {
  const findings = findingsOf(diagnosis, "servers");
  const { Servers: servers, Leader: leader } = diagnosis?.Summary || {};
  const [late, setLate] = useState(null); // a server that may still take over, which then replaces the note of its failure
  useEffect(() => {
    if (late !== leader) return;
    notify(transferred(late));
    setLate(null);
  }, [late, leader]);
  const hasZones = servers?.some((server) => server.Zone);
  const columns = COLUMNS.filter(([title]) => hasZones || title !== "Zone");
  const row = (server) =>
    html`<${Server} key=${server.Name} dc=${dc} server=${server} leader=${leader} hasZones=${hasZones} setLate=${setLate} />`;
  return html`${
    servers?.length
      ? html`<${Raft} diagnosis=${diagnosis} />
          <section><${Table} columns=${columns} kind="servers">${servers.map(row)}<//></section>`
      : html`<${Empty} title="The servers are not known">No server has reported them.<//>`
  }
    ${findings.length > 0 && html`<section><h2>Findings</h2><${Findings} dc=${dc} findings=${findings} /></section>`}
    <${FeatureGates} dc=${dc} summary=${diagnosis?.Summary} />`;
}

export function Servers({ dc }) {
  const doctor = useDiagnosis(dc);
  const note = doctor.data?.Agent && html`checked by ${doctor.data.Agent}, <${Ago} time=${doctor.data.Time} />`;
  const summary = doctor.data?.Summary;
  return html`<${Heading} title="Servers" note=${note}><${AddAgent} dc=${dc} role="server" />
      <${DownloadSnapshot} dc=${dc} stale=${Boolean(summary) && !summary.Leader} /><//>
    <${Current} of=${doctor}>
      <${Loaded} of=${doctor} what="The servers">${(diagnosis) => html`<${State} dc=${dc} diagnosis=${diagnosis} />`}<//><//>`;
}
