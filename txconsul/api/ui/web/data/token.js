// The token of the user who is logged in. It is kept where Consul's UI keeps it.
import { apiPrefix } from "../options.js";
import { Signal } from "../signal.js";
import { forget, keep, load } from "../storage.js";

// Its name in localStorage. Another prefix at the same host may be another cluster, which must not get the token.
export const TOKEN = `consul:token${apiPrefix}`;

// The servers do not know the stored token: it was deleted, or has expired.
export const tokenIsGone = new Signal(false);
// null, or {problem} while the dialog for logging in is open.
export const loginDialog = new Signal(null);
export const openLogin = () => loginDialog.set({ problem: "" });

export function storedToken() {
  const token = load("localStorage", TOKEN);
  return token?.SecretID ? token : null;
}

// CreatedHere: a login in this browser has created the token.
export function storeToken({ AccessorID, SecretID, Namespace, Partition, AuthMethod, IDPLogoutURL, CreatedHere }) {
  keep("localStorage", TOKEN, { AccessorID, SecretID, Namespace, Partition, AuthMethod, IDPLogoutURL, CreatedHere });
}

export const forgetToken = () => forget("localStorage", TOKEN);
