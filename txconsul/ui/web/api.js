// Requests to the HTTP API.
import { storedToken } from "./token.js";

export class APIError extends Error {
  constructor(status, message) {
    super(message || `The agent responded with status ${status}.`);
    this.status = status;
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

// Send a request and return the response. A failure is an APIError; a lost connection is fetch's TypeError.
export async function send(path, { method = "GET", body, signal, secret } = {}) {
  const headers = {};
  const token = secret ?? storedToken()?.SecretID;
  if (token) headers["X-Consul-Token"] = token;
  const response = await fetch(path, { method, body, signal, headers });
  if (!response.ok) throw new APIError(response.status, (await response.text()).trim());
  return response;
}

export async function read(path, options) {
  return parseBody(await (await send(path, options)).text());
}

// Write and return the result: JSON, or null where there is none.
export async function write(method, path, value) {
  const body = value === undefined || typeof value === "string" ? value : JSON.stringify(value);
  const response = await send(path, { method, body });
  const text = await response.text();
  return text ? parseBody(text) : null;
}
