// Requests to the HTTP API. Each has a time limit.
import { adjustClock } from "./clock.js";
import { apiPrefix } from "../options.js";
import { inSlot } from "./request_slots.js";
import { Signal } from "../signal.js";
import { storedToken } from "./token.js";

// Longer than the 7 seconds for which an agent waits for a leader, so that its own error arrives first.
export const LIMIT_SECONDS = 15;
// While the probes succeed, a request is slow and not lost. It gets this many time limits.
const LIMITS_IF_HEALTHY = 4;
const PROBE_AGE_MAX_MS = 6000;
// {Version, Path}: the version of the UI's files, and the rest of the path as the agent has received it.
export const ABOUT_UI = "/v1/txconsul/ui/";
const GATEWAY_STATUSES = [502, 504];
// Errors of servers after which a write may still be committed.
const UNCERTAIN = /leadership lost|i\/o deadline reached|EOF$|stream closed|session shutdown|timed out/i;
// Errors about the user's text. They may quote it, or end with the EOF at which a parser has stopped.
const OF_INPUT = /^(failed to parse|invalid) /i;
const TOO_LARGE = /^Request body\((\d+) bytes\) too large, max size: (\d+) bytes/;
const SIZE_SETTING = /kv_max_value_size|txn_max_req_len|http_max_request_body_size/;

// The number of writes so far. What is polled is read again after each.
export const writes = new Signal(0);
// The agent's warning about the last write; empty if it had none.
export const writeWarning = new Signal("");
// The number of requests so far that were refused because the servers do not know the user's token.
export const tokenRefusals = new Signal(0);

// When the agent, the servers and the leader last responded to a probe of connection.js, and when the last part of any
// successful response arrived. Milliseconds; 0 for never.
export const last = { goodProbe: 0, part: 0 };

// status: 0 if there was no response. uncertain: it is a write that may have happened nevertheless.
// reason: the message without any advice.
export class APIError extends Error {
  uncertain = false;
  isOfUnknownToken = false;
  wasSent = true;

  constructor(status, message) {
    super(message || `The agent responded with status ${status}.`);
    this.status = status;
    this.reason = this.message;
  }

  // The agent or the servers have failed, not the request.
  get isOutage() {
    return this.status === 0 || this.status >= 500;
  }
}

// An address of the API. Each value is encoded, so that a name cannot change the path or the query.
export function url(parts, ...values) {
  return parts.reduce((whole, part, i) => whole + encodeURIComponent(values[i - 1]) + part);
}

// Decode JSON. The flags of a key have 64 bits, more than a number of JavaScript, so they become text.
export const parseBody = (text) => JSON.parse(text.replace(/"Flags":\s*(\d+)/g, '"Flags":"$1"'));

// The bytes of a key's value.
export const bytesOf = (value) => Uint8Array.from(atob(value || ""), (character) => character.charCodeAt(0));

// Keep the slashes of a key readable. A path with empty or dot segments would be redirected, so it is encoded whole.
export function keyPath(key) {
  return /^\/|\/\/|\/$|(^|\/)\.\.?(\/|$)/.test(key)
    ? encodeURIComponent(key)
    : key.split("/").map(encodeURIComponent).join("/");
}

export const withQuery = (path, query) => `${path}${path.includes("?") ? "&" : "?"}${query}`;

// The agent's error, without what only a program needs.
function inPlainWords(text) {
  const [size, limit] = (TOO_LARGE.exec(text) || []).slice(1).map((bytes) => Number(bytes).toLocaleString("en"));
  if (!size) return text.replaceAll("rpc error making call: ", "").trim();
  const [setting] = SIZE_SETTING.exec(text) || [];
  const advice = setting ? ` The agent's setting ${setting} raises it.` : "";
  return `This is too large: it has ${size} bytes, and the limit is ${limit}.${advice}`;
}

// Some proxies respond with 404 while their agent is gone. That must not be taken for an empty list.
async function errorOf(response, path) {
  const { status, headers } = response;
  const mayBeUnknown = path.startsWith("/v1/txconsul/") && !path.startsWith(ABOUT_UI); // to an older agent
  const hasNoAgent = status === 404 && !mayBeUnknown && !headers.has("X-Consul-Default-Acl-Policy");
  const isOfProxy = hasNoAgent || headers.get("Content-Type")?.startsWith("text/html");
  const error = isOfProxy
    ? new APIError(hasNoAgent ? 503 : status, `The proxy in front of the agent responded with status ${status}.`)
    : new APIError(status, inPlainWords(await response.text()));
  error.headers = headers;
  return error;
}

// The response with its whole body. onProgress is called for each part.
async function receive(response, onProgress) {
  if (!response.body || response.status === 204) return response;
  const transform = (part, output) => {
    if (response.ok) last.part = Date.now();
    onProgress();
    output.enqueue(part);
  };
  const body = await new Response(response.body.pipeThrough(new TransformStream({ transform }))).arrayBuffer();
  return new Response(body, response);
}

// Aborts when nothing has happened for some time.
class TimeLimit extends AbortController {
  #timer = 0;
  waited = 0; // seconds

  constructor(seconds, isStrict) {
    super();
    this.seconds = seconds;
    this.secondsMax = isStrict ? seconds : seconds * LIMITS_IF_HEALTHY;
    this.restart();
  }

  restart(waited = 0) {
    this.cancel();
    this.waited = waited;
    this.#timer = setTimeout(() => this.#expire(), this.seconds * 1000);
  }

  cancel() {
    clearTimeout(this.#timer);
  }

  #expire() {
    this.waited += this.seconds;
    if (this.waited < this.secondsMax && Date.now() - last.goodProbe < PROBE_AGE_MAX_MS) this.restart(this.waited);
    else this.abort();
  }
}

async function exchange(path, { method, body, signal, secret, seconds = LIMIT_SECONDS, isProbe, isStrict = isProbe }) {
  signal?.throwIfAborted();
  const token = secret ?? storedToken()?.SecretID;
  const headers = token ? { "X-Consul-Token": token } : {};
  // Behind a proxy, the agent may take a POST of any other type for that of another site's page.
  if (method === "POST") headers["Content-Type"] = "application/json";
  const limit = new TimeLimit(seconds, isStrict);
  const abort = () => limit.abort();
  let sentAt = 0;
  let hasBegun = false;
  const run = async () => {
    sentAt = Date.now();
    limit.restart(); // it may have waited for a connection
    // Without no-store, a browser lets a request wait for an equal one of another window.
    const response = await fetch(apiPrefix + path, { method, body, headers, signal: limit.signal, cache: "no-store" });
    hasBegun = true;
    adjustClock(response.headers, sentAt);
    return receive(response, () => limit.restart());
  };
  signal?.addEventListener("abort", abort);
  try {
    return await (isProbe ? run() : inSlot(limit.signal, run));
  } catch (error) {
    signal?.throwIfAborted();
    if (!sentAt) {
      throw Object.assign(new APIError(0, "Not sent: earlier requests still have no response."), { wasSent: false });
    }
    if (hasBegun) throw new APIError(0, "The response broke off before its end.");
    if (limit.signal.aborted) throw new APIError(0, `No response within ${limit.waited} s.`);
    throw new APIError(0, `The agent cannot be reached: ${error.message.replace(/\.$/, "")}.`);
  } finally {
    limit.cancel();
    signal?.removeEventListener("abort", abort);
  }
}

function markIfUncertain(error) {
  const { status, message } = error;
  const isOfServer = status >= 500 && UNCERTAIN.test(message) && !OF_INPUT.test(message);
  error.uncertain = status === 0 || GATEWAY_STATUSES.includes(status) || isOfServer;
  if (!error.uncertain) return;
  error.message = `${message.replace(/\.$/, "")}. The change may or may not have happened. Check before you repeat it.`;
}

function markIfTokenIsUnknown(error) {
  if (error.message !== "ACL not found") return;
  error.isOfUnknownToken = true;
  error.message = error.reason = "Your token was deleted or has expired. Log in again.";
  tokenRefusals.set(tokenRefusals.value + 1);
}

// Some proxies decode a path and then clean it. A request for the key a//b would read or delete a/b.
async function refuseIfProxyChanges(path) {
  if (!/(\/|%2F)(\/|%2F|\.\.?(\/|%2F|$))/i.test(path.split("?")[0])) return;
  if ((await read(`${ABOUT_UI}a%2F%2Fb`)).Path === "a//b") return;
  throw new APIError(400, "The proxy in front of the agent would change this name. It must pass paths unchanged.");
}

// Send a request and return the response, whose body has arrived. A failure is an APIError.
// options: method, body, signal, secret (instead of the user's token), seconds (how long nothing may arrive),
// isStrict (no more time if the cluster is healthy), changes (false for a POST that only reads).
export async function send(path, { method = "GET", changes = method !== "GET", ...options } = {}) {
  if (!path.startsWith(ABOUT_UI)) await refuseIfProxyChanges(path);
  try {
    const response = await exchange(path, { method, ...options });
    if (!response.ok) throw await errorOf(response, path);
    return response;
  } catch (error) {
    if (changes && error.wasSent) markIfUncertain(error);
    if (options.secret === undefined && storedToken()) markIfTokenIsUnknown(error);
    throw error;
  } finally {
    if (changes) writes.set(writes.value + 1);
  }
}

// Read once. It is never stale unless the path says so: a form can compare with it before it saves.
export async function read(path, options) {
  return parseBody(await (await send(path, options)).text());
}

// Write and return the result: JSON, or null where there is none.
export async function write(method, path, value, options) {
  const body = value === undefined || typeof value === "string" ? value : JSON.stringify(value);
  const response = await send(path, { method, body, ...options });
  if (options?.changes !== false) writeWarning.set(response.headers.get("X-Consul-Warning") ?? "");
  const text = await response.text();
  return text ? parseBody(text) : null;
}
