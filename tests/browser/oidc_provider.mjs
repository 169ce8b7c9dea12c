// An OpenID provider with HTTPS on a free port of 127.0.0.1, whose URL it prints. Its pages load nothing else.
// The argument is JSON: {modules, cert, key, clients}.
import { createServer } from "node:https";
import { pathToFileURL } from "node:url";

const { modules, cert, key, clients } = JSON.parse(process.argv[2]);
const { default: Provider } = await import(pathToFileURL(`${modules}/oidc-provider/lib/index.js`));
const page = (body) => `<!DOCTYPE html><link rel="icon" href="data:,">${body}`;
const show = (body) => (context, detail) => {
  context.type = "html";
  context.body = page(body(detail));
};

const server = createServer({ cert, key });
await new Promise((listening) => server.listen(0, "127.0.0.1", listening));
const issuer = `https://localhost:${server.address().port}`;
const provider = new Provider(issuer, {
  clients,
  claims: { groups: ["groups"] },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: sub === "ada" ? ["operators"] : [] }) }),
  renderError: show(JSON.stringify),
  features: {
    devInteractions: { enabled: false },
    jwtUserinfo: { enabled: true },
    rpInitiatedLogout: {
      logoutSource: show((form) => `${form}<button form="op.logoutForm" name="logout" value="yes">Sign out</button>`),
      postLogoutSuccessSource: show(() => "You are signed out."),
    },
  },
});

async function interact(request, response) {
  const query = new URL(request.url, issuer).searchParams;
  if (query.has("cancel")) return provider.interactionFinished(request, response, { error: "access_denied" });
  if (!query.has("user")) {
    response.setHeader("Content-Type", "text/html");
    const form = '<label>User<input name="user"></label><button>Sign in</button><button name="cancel">Cancel</button>';
    return response.end(page(`<form>${form}</form>`));
  }
  const { params } = await provider.interactionDetails(request, response);
  const login = { accountId: query.get("user") };
  const grant = new provider.Grant({ ...login, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return provider.interactionFinished(request, response, { login, consent: { grantId: await grant.save() } });
}

const serve = provider.callback();
server.on("request", (request, response) =>
  (request.url.startsWith("/interaction/") ? interact : serve)(request, response),
);
console.log(`Serving ${issuer}`);
