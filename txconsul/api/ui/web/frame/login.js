// Logging in and out: with a token, or at an OIDC provider.
import { html, useEffect, useState } from "../vendor/preact-htm.js";
import { tokenRefusals, write } from "../data/api.js";
import { Modal, askToConfirm, attempt } from "../dialog.js";
import { countDrafts, forgetDrafts } from "../draft.js";
import { clearCache, readEvenIfStale, refresh, useLive } from "../data/live.js";
import { beginLogin, endSession, findMethods, redeem, takeLogin } from "../data/oidc.js";
import { options } from "../options.js";
import { plural } from "../parts.js";
import { go } from "../router.js";
import { useSignal } from "../signal.js";
import { TOKEN, forgetToken, loginDialog, openLogin, storeToken, storedToken, tokenIsGone } from "../data/token.js";

export const SELF = "/v1/acl/token/self";
const ANONYMOUS = "00000000-0000-0000-0000-000000000002";
const NO_SUCH_TOKEN = "There is no token with this secret.";
const NO_RULE = "No binding rule of the auth method gives you permissions.";
export const SELF_POLLING = { polls: true, every: 60, inSidebar: true }; // checks that the token still exists
const listeners = new Set();

// Another datacenter may not know a valid token yet, so the agent's own decides.
tokenRefusals.listen(() => tokenIsGone.value || refresh(SELF));

function changed() {
  tokenIsGone.set(false);
  clearCache();
  for (const listener of listeners) listener({});
}

// The version changes whenever another token is used. Pages are made anew then.
export function useTokenVersion() {
  const [version, setVersion] = useState({ number: 0 });
  useEffect(() => {
    const next = () => setVersion(({ number }) => ({ number: number + 1 }));
    const stored = (event) => {
      if (event.key !== TOKEN) return;
      if (!event.newValue) forgetDrafts();
      changed();
    };
    listeners.add(next);
    addEventListener("storage", stored); // another window logged in or out
    return () => {
      listeners.delete(next);
      removeEventListener("storage", stored);
    };
  }, []);
  return version.number;
}

export function logInWith(token) {
  storeToken(token);
  changed();
}

// A token that this browser's login has created ends with the logout. Others may be a program's, and are only forgotten.
// That comes first: in an outage, the user must not stay logged in while the request waits.
function logOut() {
  const { SecretID: secret, IDPLogoutURL: logoutURL, CreatedHere } = storedToken() || {};
  forgetToken();
  forgetDrafts();
  changed();
  if (CreatedHere) attempt(() => write("POST", "/v1/acl/logout", undefined, { secret }));
  endSession(logoutURL);
}

async function askAndLogOut() {
  const count = countDrafts();
  const text = `${plural(count, "form has", "forms have")} changes that are not saved. Logging out discards them.`;
  if (!count || (await askToConfirm("Log out?", text, "Discard and log out"))) logOut();
}

const reasonOf = ({ message }) => (message === "Permission denied" ? NO_RULE : message);

// Finish a login at an OIDC provider, on the page where it began.
export async function finishLogin(callback) {
  try {
    const login = takeLogin(callback);
    go(login.page, { replace: true });
    logInWith({ ...(await redeem(login, callback)), CreatedHere: true });
  } catch (problem) {
    loginDialog.set({ problem: `The login has failed. ${reasonOf(problem)}` });
  }
}

function Providers({ onError }) {
  const [methods, setMethods] = useState([]);
  useEffect(() => findMethods(setMethods), []);
  const begin = (method) => beginLogin(method).catch((problem) => onError(reasonOf(problem)));
  const button = (method) => html`<button type="button" class="main" onClick=${() => begin(method)}>
    Continue with ${method.DisplayName || method.Name}</button>`;
  return methods.length > 0 && html`<div class="providers">${methods.map(button)}<p class="soft">or</p></div>`;
}

export function Account() {
  const known = options.accessControl && storedToken();
  const { data, error } = useLive(known && SELF, SELF_POLLING);
  // Only a refusal says that the token is gone. In an outage, the user stays logged in.
  const isGone = error?.status === 403 || data?.AccessorID === ANONYMOUS;
  const token = data || (error && known);
  useEffect(() => tokenIsGone.set(isGone), [isGone]);
  if (!options.accessControl) return html`<div class="me">Access control is off</div>`;
  if (!known) return html`<div class="me"><button class="main" onClick=${openLogin}>Log in</button></div>`;
  if (!token) return html`<div class="me"></div>`;
  const name = token.Description || token.AccessorID?.slice(0, 8);
  return html`<div class=${isGone ? "me gone" : "me"}>${
    isGone
      ? html`<strong>Your token is no longer valid</strong><button class="small" onClick=${openLogin}>Log in</button>`
      : html`<span title=${name}>Logged in as <strong>${name}</strong></span>`
  }
    <button class="small" onClick=${askAndLogOut}>Log out</button></div>`;
}

function whyNoLogin(error, method) {
  if (!error.isOutage) return error.status === 403 && !method ? NO_SUCH_TOKEN : error.message;
  return method
    ? `No token can be created now. A login with a secret ID needs no leader. ${error.message}`
    : `The token cannot be checked now. ${error.message}`;
}

export function Login() {
  const dialog = useSignal(loginDialog);
  const setError = (problem) => loginDialog.value && loginDialog.set({ problem });
  const close = () => loginDialog.set(null);
  const [byMethod, setByMethod] = useState(false);
  const [waiting, setWaiting] = useState(false);
  if (!dialog) return null;
  const logIn = async (event) => {
    event.preventDefault();
    const secret = event.target.elements.secret.value.trim();
    const method = event.target.elements.method?.value.trim();
    if (waiting) return;
    if (!method && /[^ -~]/.test(secret)) return setError(NO_SUCH_TOKEN); // it does not fit into a header
    setError("");
    setWaiting(true);
    try {
      const token = method
        ? await write("POST", "/v1/acl/login", { AuthMethod: method, BearerToken: secret }, { changes: false })
        : { ...(await readEvenIfStale(SELF, { secret })), SecretID: secret };
      close();
      logInWith({ ...token, CreatedHere: Boolean(method) });
    } catch (problem) {
      setError(whyNoLogin(problem, method));
    }
    setWaiting(false);
  };
  return html`<${Modal} label="Log in" isLogin onClose=${close}><form method="post" onSubmit=${logIn}>
    <h2>Log in</h2><${Providers} onError=${setError} /><p class="soft">${
      byMethod
        ? "With a token of another program, such as a JWT."
        : "With the secret ID of a token. It stays in this browser until you log out."
    }</p>
    ${byMethod && html`<label class="field">Name of the auth method<input name="method" required /></label>`}
    <label class="field">${
      byMethod ? "Bearer token" : "Secret ID"
    }<input name="secret" type="password" autocomplete="off" required autofocus /></label>
    ${dialog.problem && html`<p class="problem" role="alert">${dialog.problem}</p>`}
    <button type="button" class="plain" onClick=${() => setByMethod(!byMethod)}>${
      byMethod ? "Use a secret ID" : "Use an auth method"
    }</button>
    <div class="actions"><button type="button" onClick=${close}>Cancel</button>
      <button class="main" aria-disabled=${waiting}>Log in</button></div></form><//>`;
}
