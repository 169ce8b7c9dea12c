// The requests of a login at an OIDC provider. The window goes there, and comes back to oidc/callback.
import { read, url, write } from "./api.js";
import { homeDatacenter, options } from "../options.js";
import { forget, keep, load } from "../storage.js";
import { TOKEN } from "./token.js";

// Its name in sessionStorage: the login that this window has begun.
const PENDING = `${TOKEN}:oidc`;
const WITHOUT_TOKEN = { secret: "", changes: false };

async function methodsOf(dc) {
  // An older agent has no such route, and in an outage the other ways to log in must remain.
  const methods = await read(url`/v1/internal/ui/oidc-auth-methods?dc=${dc}&stale`, WITHOUT_TOKEN).catch(() => []);
  return methods.map((method) => ({ ...method, dc }));
}

// The auth methods whose tokens are valid at this agent: those of its datacenter, and the primary's for global tokens.
// onFound is called for each datacenter that responds, with all methods so far.
export function findMethods(onFound) {
  const primary = options.primaryDatacenter || homeDatacenter;
  let own = [];
  let global = [];
  const report = () => onFound([...own, ...global.filter(({ Name }) => !own.some((method) => method.Name === Name))]);
  methodsOf(homeDatacenter).then((methods) => {
    own = methods;
    report();
  });
  if (primary === homeDatacenter) return;
  methodsOf(primary).then((methods) => {
    global = methods.filter((method) => method.TokenLocality === "global");
    report();
  });
}

// Leave the UI for the provider's page.
export async function beginLogin({ Name: method, dc }) {
  const nonce = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const request = { AuthMethod: method, RedirectURI: new URL("oidc/callback", document.baseURI), ClientNonce: nonce };
  const { AuthURL } = await write("POST", url`/v1/acl/oidc/auth-url?dc=${dc}`, request, WITHOUT_TOKEN);
  const state = new URL(AuthURL).searchParams.get("state");
  keep("sessionStorage", PENDING, { method, dc, nonce, state, page: location.pathname + location.search });
  location.assign(AuthURL);
}

// The login to which a callback belongs. Another one could log the user in with a stranger's identity.
export function takeLogin({ state }) {
  const login = load("sessionStorage", PENDING);
  if (!state || login?.state !== state) throw new Error("It was not begun in this window.");
  forget("sessionStorage", PENDING);
  return login;
}

// Exchange the code of a callback for a token.
export function redeem({ method, dc, nonce, state }, { code, error, error_description: description }) {
  if (error) throw new Error(`The provider says: ${description || error}`);
  const request = { AuthMethod: method, State: state, Code: code, ClientNonce: nonce };
  return write("POST", url`/v1/acl/oidc/callback?dc=${dc}`, request, WITHOUT_TOKEN);
}

// Open the provider's logout page in a new tab, if the login has named one.
export function endSession(logoutURL) {
  if (logoutURL?.startsWith("https://")) open(logoutURL, "_blank", "noopener,noreferrer");
}
