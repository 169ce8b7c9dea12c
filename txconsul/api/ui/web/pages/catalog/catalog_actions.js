// Maintenance, deregistration and force-leave.
//
// An agent owns the services and checks of its node, and undoes other changes of them in the catalog within minutes.
// So the catalog is written only for a node without a running agent. For another agent's node, the page has a command.
//
// An action: {label, needs, orNeeds, question, asksReason, stops, leaver, run, done}, or {label, unavailable, command}.
// leaver: the node whose agent it forces to leave.
// stops: {node, id} of what then gets no requests. Without "done", "run" itself tells the result.
import { html, useState } from "../../vendor/preact-htm.js";
import { Action } from "../../action.js";
import { read, url, write } from "../../data/api.js";
import { Command } from "../../copy.js";
import { Modal, askToConfirm, notify } from "../../dialog.js";
import { agentState, maintenanceOf, ownChecks } from "../../instances.js";
import { keptCredentials, options } from "../../options.js";
import { usePermissions } from "../../data/permission_checks.js";
import { address, go } from "../../router.js";
import { forceToLeave, useRefusalToLeave } from "../cluster/force_leave.js";
import { atOwnAgent, confirmByCatalog, isServersService, maintenanceID, servesPage } from "./agent_changes.js";
import { warningAboutLast } from "./last_instances.js";

// A word for a shell.
const quoted = (word) => (/^[\w.:@/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

// This route ignores ?dc.
const deregister = (Datacenter, what) => write("PUT", "/v1/catalog/deregister", { Datacenter, ...what });

// Unlike /v1/catalog/register, a transaction does not bring back a node that is gone.
async function writeChecks(dc, Verb, checks) {
  try {
    await write(
      "PUT",
      url`/v1/txn?dc=${dc}`,
      checks.map((Check) => ({ Check: { Verb, Check } })),
    );
  } catch (error) {
    if (error.status === 409) error.message = JSON.parse(error.message).Errors[0].What;
    throw error;
  }
}

// The page may be old, or the question may have been open for long. A removal would then take working instances away.
async function refuseIfAgentRuns(dc, node) {
  const checks = await read(url`/v1/health/node/${node}?dc=${dc}`);
  if (agentState(checks || []) === "alive") throw new Error(`Nothing was changed: the agent on ${node} is running.`);
}

// service: null for the node.
const maintenanceCheck = (node, service) => ({
  Node: node,
  CheckID: maintenanceID(service?.ID),
  Name: `${service ? "Service" : "Node"} Maintenance Mode`,
  ServiceID: service?.ID || "",
  ServiceName: service?.Service, // Consul checks the permission by it
  Status: "critical",
  Type: "maintenance",
});

// Without an agent, no alias check passes an instance's maintenance on to its sidecar, so this check does. It has an ID
// of its own, so that the sidecar's own maintenance is neither replaced nor ended.
function sidecarCheck(node, sidecar, id) {
  const check = maintenanceCheck(node, sidecar);
  return { ...check, CheckID: `${check.CheckID}:for:${id}` };
}

// What else keeps requests away after the maintenance of an instance or a node; empty if nothing. others: such checks.
function otherMaintenance(node, service, others) {
  if (!others.length) return "";
  if (!service) return "Some of its instances are in maintenance themselves, and still get no requests.";
  if (others.some((check) => !check.ServiceID))
    return `The node ${node} is in maintenance, so the instance gets no requests until that ends too.`;
  return `The sidecar ${others[0].ServiceID} is in maintenance, so the instance gets no requests through it.`;
}

// service: null for the node. checks: with those of the node, of the sidecars, and of a node's instances.
// changes: of useAgentChanges. isShared(sidecar): whether it also serves other instances.
function maintenance(dc, node, service, { checks, changes, sidecars = [], isShared = () => false }) {
  const id = service?.ID || "";
  const isStored = ({ CheckID }) => checks.some((check) => check.CheckID === CheckID);
  const ofSidecars = (some) => some.map((sidecar) => sidecarCheck(node, sidecar, id));
  const own = maintenanceCheck(node, service);
  const current = maintenanceOf(checks.filter((check) => (check.ServiceID || "") === id));
  const ending = [
    ...(current ? [isStored(own) ? own : { ...own, CheckID: current.CheckID }] : []),
    ...ofSidecars(sidecars).filter(isStored),
  ];
  const isOn = changes.has(id) ? changes.get(id).change === "started" : ending.length > 0;
  const label = isOn ? "End maintenance" : "Start maintenance…";
  const isLocal = servesPage(dc, node);
  const agent = agentState(checks);
  if (!isLocal && agent !== "none") {
    const flags = [isOn ? "-disable" : "-enable", id && `-service=${quoted(id)}`, !isOn && "-reason='…'"];
    const when = agent === "failed" ? ", once it runs again" : "";
    const command = `txconsul maint ${flags.filter(Boolean).join(" ")}`;
    return { label, command, unavailable: `Only the agent on ${node} can change its maintenance${when}.` };
  }
  const changed = isLocal ? [own] : isOn ? ending : [own, ...ofSidecars(sidecars.filter((one) => !isShared(one)))];
  const shared = sidecars.find(isShared);
  const except = shared ? `, except through ${shared.ID}, which also serves other instances` : "";
  const path = service ? url`/v1/agent/service/maintenance/${id}` : "/v1/agent/maintenance";
  const [subject, affected] = service ? [id, "The instance gets"] : [node, "Its instances get"];
  const isOther = (check) => maintenanceOf([check]) && !ending.some(({ CheckID }) => CheckID === check.CheckID);
  const started = [...changes].filter(([other, { change }]) => other !== id && change === "started");
  const remains = otherMaintenance(node, service, [
    ...checks.filter(isOther),
    ...started.map(([ServiceID]) => ({ ServiceID })),
  ]);
  const done = isOn ? `The maintenance has ended. ${remains}`.trim() : "The maintenance has started.";
  const atAgent = async (reason) => {
    await write("PUT", atOwnAgent(path) + url`&enable=${!isOn}&reason=${reason}`);
    const isDone = (stored) => stored.some((check) => check.CheckID === own.CheckID) !== isOn;
    await confirmByCatalog(url`/v1/health/node/${node}?dc=${dc}`, isDone, done);
  };
  const inCatalog = async (Notes) => {
    await writeChecks(
      dc,
      isOn ? "delete" : "set",
      changed.map((check) => ({ ...check, Notes })),
    );
    notify(done);
  };
  return {
    label,
    needs: service ? changed.map((check) => ["service", "write", check.ServiceName]) : [["node", "write", node]],
    asksReason: !isOn,
    stops: !isOn && { node, id },
    question: isOn
      ? [
          `End the maintenance of ${subject}?`,
          remains || `${affected} requests again if the checks pass.`,
          "End the maintenance",
        ]
      : [
          `Start the maintenance of ${subject}?`,
          `${affected} no requests until it ends${except}.`,
          "Start the maintenance",
        ],
    run: (reason = "") => (isLocal ? atAgent(reason) : inCatalog(reason)),
  };
}

function whenItReturns(isLocal, agent, source) {
  if (isLocal)
    return "This page cannot undo that. If a configuration file of the agent defines it, it returns with the next reload.";
  if (agent === "failed") return "If the node's agent runs again, it registers it again.";
  return source ? `It comes from ${source}, which may register it again.` : "";
}

function deregisterInstance(dc, instance) {
  const {
    Node: { Node: node },
    Service: service,
    checks,
    sidecars,
  } = instance;
  const label = "Deregister";
  const isLocal = servesPage(dc, node);
  const agent = agentState(checks);
  if (!isLocal && agent === "alive") {
    const command = `txconsul services deregister -id=${quoted(service.ID)}`;
    return { label, command, unavailable: `The agent on ${node} would register it again.` };
  }
  // An agent removes the sidecar that was registered with a service. Do the same in the catalog.
  const isOwnSidecar = (sidecar) =>
    isLocal ? sidecar.ID === `${service.ID}-sidecar-proxy` : sidecar.Proxy.DestinationServiceID;
  const removed = [...sidecars.filter(isOwnSidecar), service];
  const returns = whenItReturns(isLocal, agent, service.Meta?.["external-source"]);
  const done = `${service.ID} is deregistered.`;
  const atAgent = async () => {
    await write("PUT", atOwnAgent(url`/v1/agent/service/deregister/${service.ID}`));
    const isDone = (stored) => !Object.hasOwn(stored?.Services || {}, service.ID);
    return confirmByCatalog(url`/v1/catalog/node/${node}?dc=${dc}`, isDone, done);
  };
  const inCatalog = async () => {
    await refuseIfAgentRuns(dc, node);
    for (const { ID } of removed) await deregister(dc, { Node: node, ServiceID: ID });
    notify(done);
    return true;
  };
  return {
    label,
    stops: { node, id: service.ID },
    needs: removed.map(({ Service: name }) => ["service", "write", name]),
    orNeeds: isLocal ? undefined : [["node", "write", node]],
    question: [
      `Deregister ${service.ID}?`,
      `It is removed with its checks${removed.length > 1 ? " and its sidecar" : ""}. ${returns}`,
      "Deregister the instance",
    ],
    run: async () => {
      if (await (isLocal ? atAgent() : inCatalog())) go(address(dc, "services", service.Service, "instances"));
    },
  };
}

function deregisterNode(dc, node, agent) {
  const label = "Deregister";
  if (agent === "alive" || servesPage(dc, node))
    return {
      label,
      command: "txconsul leave",
      unavailable: `The agent on ${node} would register it again, unless it leaves.`,
    };
  return {
    label,
    needs: [["node", "write", node]],
    stops: { node, id: "" },
    question: [
      `Deregister ${node}?`,
      `It is removed with its instances, checks and sessions. ${whenItReturns(false, agent)}`,
      "Deregister the node",
    ],
    run: async () => {
      await refuseIfAgentRuns(dc, node);
      await deregister(dc, { Node: node });
      go(address(dc, "nodes"));
    },
    done: `${node} is deregistered.`,
  };
}

function forceLeave(dc, node, isServer) {
  const label = "Force leave…";
  if (dc !== options.agent.dc)
    return {
      label,
      command: `txconsul force-leave -- ${quoted(node)}`,
      where: `an agent in ${dc}`,
      unavailable: `Only the agents in ${dc} gossip with it.`,
    };
  const server = isServer ? " It is a server, so it also loses its vote." : "";
  return {
    label,
    needs: [["operator", "write"]],
    leaver: node,
    question: [
      `Force ${node} to leave?`,
      `The other agents stop trying to reach it, and it is deregistered with its instances.${server} It can join again.${keptCredentials}`,
      "Force it to leave",
    ],
    run: async () => {
      if (await forceToLeave(dc, node)) go(address(dc, "nodes"));
    },
  };
}

const onNode = (node, actions) => actions.map((action) => ({ where: node, ...action }));

// all: the instances of its service on its node. changes: of useAgentChanges.
export function actionsOfInstance(dc, instance, all, changes) {
  const { Node: node, Service: service, checks, sidecars } = instance;
  const isShared = (sidecar) => all.some((other) => other !== instance && other.sidecars.includes(sidecar));
  if (isServersService(service) || changes.get(service.ID)?.change === "deregistered") return [];
  return onNode(node.Node, [
    maintenance(dc, node.Node, service, { checks, changes, sidecars, isShared }),
    deregisterInstance(dc, instance),
  ]);
}

export function actionsOfNode(dc, node, changes) {
  const agent = agentState(ownChecks(node));
  return onNode(node.Node, [
    maintenance(dc, node.Node, null, { checks: node.Checks || [], changes }),
    ...(agent === "failed" ? [forceLeave(dc, node.Node, (node.Services || []).some(isServersService))] : []),
    deregisterNode(dc, node.Node, agent),
  ]);
}

// reason: what was typed before. end: gets the reason, or null if the user cancels.
function ReasonQuestion({ question: [title, text, verb], reason, end }) {
  const submit = (event) => {
    event.preventDefault();
    end(event.target.elements.reason.value.trim());
  };
  return html`<${Modal} label=${title} onClose=${() => end(null)}><form method="post" onSubmit=${submit}>
    <h2>${title}</h2><p>${text}</p>
    <label class="field">Reason<input name="reason" required autofocus maxlength="300"
      pattern=".*\\S.*" title="Say why. Spaces alone are no reason." defaultValue=${reason} /></label>
    <div class="actions"><button type="button" onClick=${() => end(null)}>Cancel</button>
      <button class="main">${verb}</button></div></form><//>`;
}

function Button({ dc, action }) {
  const { label, needs = [], orNeeds, question, asksReason, stops, run, done, unavailable, command, where } = action;
  const [asking, setAsking] = useState(null);
  const [first, second] = [usePermissions(dc, needs), usePermissions(dc, orNeeds || [])];
  const missing = orNeeds && second.all ? "" : first.missing;
  const refusal = useRefusalToLeave(dc, action.leaver);
  // Resolves to the reason, or to null if the user cancels.
  const ask = async (warning, reason) => {
    const [title, consequences, verb] = question;
    const text = html`${consequences}${warning && html`<span class="note warning last">${warning}</span>`}`;
    if (!asksReason) return (await askToConfirm(title, text, verb)) ? "" : null;
    const typed = await new Promise((end) => setAsking({ question: [title, text, verb], reason, end }));
    setAsking(null);
    return typed;
  };
  const askAndRun = async () => {
    const page = location.pathname;
    const readWarning = () => (stops ? warningAboutLast(dc, stops) : "");
    let warning = await readWarning();
    if (location.pathname !== page) return false;
    let reason = await ask(warning, "");
    while (reason !== null) {
      const now = await readWarning(); // other instances may have stopped while the question was open
      if (!now || now === warning) return run(reason);
      if (location.pathname !== page) throw new Error(`Nothing was changed. ${now}`);
      warning = now;
      reason = await ask(`Nothing was changed yet, since this is new: ${now}`, reason);
    }
    return false;
  };
  return html`<${Action} dc=${dc} kind=${label.includes("maintenance") ? "" : "danger"} done=${done}
      unavailable=${unavailable ? `${unavailable} Run on ${where}: ${command}` : refusal || missing}
      run=${askAndRun}>${label}<//>
    ${asking && html`<${ReasonQuestion} ...${asking} />`}`;
}

export const Actions = ({ dc, actions }) =>
  actions.map(
    (action, position) => html`<${Button} key=${`${actions.length} ${position}`} dc=${dc} action=${action} />`,
  );

// The commands for what the page cannot do, where they can be copied.
export function Commands({ actions }) {
  const elsewhere = actions.filter((action) => action.command);
  if (!elsewhere.length) return null;
  return html`<section class="commands"><h2>On the command line</h2><ul class="list">${elsewhere.map(
    ({ label, unavailable, where, command }) => html`<li class="row" key=${label}>
      <div><strong>${label.replace("…", "")}</strong><div class="soft">${unavailable} Run on ${where}:</div></div>
      <${Command} text=${command} /></li>`,
  )}</ul></section>`;
}
