// Requests to the HTTP API. Each has a time limit.
import { apiPrefix } from "./options.js";
import { inSlot } from "./request_slots.js";
import { Signal } from "./signal.js";
import { storedToken } from "./token.js";

// Longer than the 7 seconds for which an agent waits for a leader, so that its own error arrives first.
export const LIMIT_SECONDS = 15;
// {Version, Path}: the version of the UI's files, and the rest of the path as the agent has received it.
export const ABOUT_UI = "/v1/txconsul/ui/";
const GATEWAY_STATUSES = [502, 504];
// Errors of servers after which a write may still be committed.
const UNCERTAIN = /leadership lost|i\/o deadline reached|EOF$|stream closed|session shutdown|timed out/i;

// The number of writes so far. What is polled is read again after each.
export const writes = new Signal(0);

// status: 0 if there was no response. uncertain: it is a write that may have happened nevertheless.
export class APIError extends Error {
  uncertain = false;

  constructor(status, message) {
    super(message || `The agent responded with status ${status}.`);
    this.status = status;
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

async function errorOf(response) {
  const { status, headers } = response;
  const error = headers.get("Content-Type")?.startsWith("text/html")
    ? new APIError(status, `The proxy in front of the agent responded with status ${status}.`)
    : new APIError(status, (await response.text()).replaceAll("rpc error making call: ", "").trim());
  error.headers = headers;
  return error;
}

// The response with its whole body. onProgress is called for each part.
async function receive(response, onProgress) {
  if (!response.body || response.status === 204) return response;
  const transform = (part, output) => {
    onProgress();
    output.enqueue(part);
  };
  const body = await new Response(response.body.pipeThrough(new TransformStream({ transform }))).arrayBuffer();
  return new Response(body, response);
}

async function exchange(path, { method, body, signal, secret, seconds = LIMIT_SECONDS, isProbe }) {
  const headers = {};
  const token = secret ?? storedToken()?.SecretID;
  if (token) headers["X-Consul-Token"] = token;
  const request = new AbortController();
  const abort = () => request.abort();
  let timer = 0;
  const restartTimer = () => {
    clearTimeout(timer);
    timer = setTimeout(abort, seconds * 1000);
  };
  // Without no-store, a browser lets a request wait for an equal one of another window.
  const options = { method, body, headers, signal: request.signal, cache: "no-store" };
  const run = async () => receive(await fetch(apiPrefix + path, options), restartTimer);
  signal?.throwIfAborted();
  signal?.addEventListener("abort", abort);
  restartTimer();
  try {
    return await (isProbe ? run() : inSlot(request.signal, run));
  } catch (error) {
    signal?.throwIfAborted();
    if (request.signal.aborted) throw new APIError(0, `No response within ${seconds} s.`);
    throw new APIError(0, `The agent cannot be reached: ${error.message.replace(/\.$/, "")}.`);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

function markIfUncertain(error) {
  const { status, message } = error;
  error.uncertain = status === 0 || GATEWAY_STATUSES.includes(status) || (status >= 500 && UNCERTAIN.test(message));
  if (!error.uncertain) return;
  error.message = `${message.replace(/\.$/, "")}. The change may or may not have happened. Check before you repeat it.`;
}

// Some proxies decode a path and then clean it. A request for the key a//b would read or delete a/b.
async function refuseIfProxyChanges(path) {
  if (!/(\/|%2F)(\/|%2F|\.\.?(\/|%2F|$))/i.test(path.split("?")[0])) return;
  if ((await read(`${ABOUT_UI}a%2F%2Fb`)).Path === "a//b") return;
  throw new APIError(400, "The proxy in front of the agent would change this name. It must pass paths unchanged.");
}

// Send a request and return the response, whose body has arrived. A failure is an APIError.
// options: method, body, signal, secret (instead of the user's token), seconds (how long nothing may arrive),
// changes (false for a POST that only reads).
export async function send(path, { method = "GET", changes = method !== "GET", ...options } = {}) {
  if (!path.startsWith(ABOUT_UI)) await refuseIfProxyChanges(path);
  try {
    const response = await exchange(path, { method, ...options });
    if (!response.ok) throw await errorOf(response);
    return response;
  } catch (error) {
    if (changes) markIfUncertain(error);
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
  const text = await response.text();
  return text ? parseBody(text) : null;
}
