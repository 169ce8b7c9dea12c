// Find the addresses of the UI and of the API, which a reverse proxy may have changed. Then load the UI.
// This module is loaded from the address of the page, so it imports nothing by a relative path.

const STYLES = ["style.css", "styles/frame.css", "vendor/uplot.css"];
const LIMIT_MS = 15000;

const meta = (name) => document.querySelector(`meta[name=${name}]`);
const addToHead = (tag, properties) =>
  document.head.appendChild(Object.assign(document.createElement(tag), properties));

// The segments of the UI's own path. The agent says how many follow it; for the agent, an encoded slash is a slash.
function baseSegments() {
  const segments = location.pathname.split("/").filter(Boolean);
  let depth = Number(meta("depth").content);
  while (depth > 0 && segments.length) depth -= segments.pop().split(/%2F/i).filter(Boolean).length;
  return segments;
}

const pathOf = (segments) => segments.map((segment) => `/${segment}`).join("");

async function hasAPI(prefix) {
  const response = await fetch(`${prefix}/v1/txconsul/ui/`, { signal: AbortSignal.timeout(LIMIT_MS) });
  return response.ok && Boolean((await response.json()).Version);
}

// The API is at the UI's path or above it. The nearest counts. No token is sent before it is found.
async function findAPI(segments) {
  if (pathOf(segments) === "/ui") return "";
  for (let length = segments.length; length >= 0; length--) {
    const prefix = pathOf(segments.slice(0, length));
    if (await hasAPI(prefix).catch(() => false)) return prefix;
  }
  const example = `${pathOf(segments.slice(0, -1))}/v1/`;
  throw new Error(`The HTTP API does not respond. A proxy must pass ${example} to /v1/ of the agent.`);
}

const loadStyle = (href) =>
  new Promise((onload, fail) => {
    addToHead("link", { rel: "stylesheet", href, onload, onerror: () => fail(new Error(`Failed to load ${href}`)) });
  });

// What an OIDC provider has sent back, or null. It leaves the address and the history before anything else is loaded.
function takeCallback(base) {
  if (location.pathname !== `${base}oidc/callback`) return null;
  const callback = Object.fromEntries(new URLSearchParams(location.search));
  history.replaceState(null, "", base);
  return callback;
}

async function start() {
  const segments = baseSegments();
  const base = `${pathOf(segments)}/`;
  const callback = takeCallback(base);
  const assets = `${base}assets/${meta("version").content}/`;
  addToHead("base", { href: base });
  meta("api-prefix").content = await findAPI(segments);
  const [{ startApp }] = await Promise.all([
    import(`${assets}app.js`),
    ...STYLES.map((name) => loadStyle(assets + name)),
  ]);
  startApp(callback);
}

start().catch((error) => {
  document.body.textContent = `The web UI cannot start. ${error.message}`;
});
