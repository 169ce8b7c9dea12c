// The token of the user who is logged in. It is kept where Consul's UI keeps it.
import { forget, keep, load } from "./storage.js";

export const TOKEN = "consul:token"; // its name in localStorage

export function storedToken() {
  const token = load("localStorage", TOKEN);
  return token?.SecretID ? token : null;
}

export function storeToken({ AccessorID, SecretID, Namespace, Partition, AuthMethod }) {
  keep("localStorage", TOKEN, { AccessorID, SecretID, Namespace, Partition, AuthMethod });
}

export const forgetToken = () => forget("localStorage", TOKEN);
