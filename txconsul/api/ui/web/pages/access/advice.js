// Errors of the API that a setting causes. Their texts are Consul's, and most do not name the setting.
import { html } from "../../vendor/preact-htm.js";
import { messageOf } from "../../dialog.js";
import { Empty, Loaded } from "../../parts.js";

// client_addr would do too, but it also opens the HTTP API to the network.
export const LISTENING =
  "By default, servers listen for peers only on 127.0.0.1. For another address, set addresses.grpc_tls on each server";

// [the error, what is wrong, what to do]
const ADVICE = [
  [/peering must be enabled/, "Peering is off", "Set peering.enabled to true on the servers."],
  [/connect.enabled must be set/, "The service mesh is off", "Set connect.enabled to true on the servers."],
  [
    /TLS for gRPC must be enabled|grpc bind port must be specified/,
    "The servers have no port for peers",
    "Set ports.grpc_tls on the servers, usually to 8503. Or make the token in the other cluster.",
  ],
  [
    /a new peering token must be generated/,
    "The other cluster has refused the token",
    "It was used already, or a newer one was made. Make a new token there.",
  ],
  [
    /failed to exchange peering secret/,
    "The other cluster was not reached",
    `${LISTENING} there, and try again. If the servers are behind a load balancer, make a token with external addresses.`,
  ],
  [
    /Local tokens are disabled|Token replication is required/,
    "Token replication is off",
    "Local tokens and auth methods need acl.enable_token_replication on the servers of a secondary datacenter.",
  ],
];

// {title, text}, or undefined for any other error.
export function adviceFor(error) {
  const found = ADVICE.find(([pattern]) => pattern.test(error?.message));
  return found && { title: found[1], text: found[2] };
}

export function throwWithAdvice(error) {
  const advice = adviceFor(error);
  throw advice ? new Error(`${advice.title}. ${advice.text}`) : error;
}

// An error in a dialog.
export function Failure({ error }) {
  const advice = adviceFor(error);
  if (!advice) return html`<p class="problem" role="alert">${messageOf(error)}</p>`;
  return html`<div class="advice" role="alert"><p class="problem"><strong>${advice.title}</strong></p>
    <p>${advice.text}</p><pre class="output">${messageOf(error)}</pre></div>`;
}

// Like Loaded, for one result.
export function LoadedOrAdvice(properties) {
  const advice = adviceFor(properties.of.error);
  return advice ? html`<${Empty} title=${advice.title}>${advice.text}<//>` : html`<${Loaded} ...${properties} />`;
}
