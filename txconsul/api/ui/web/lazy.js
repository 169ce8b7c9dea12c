// Components whose modules are loaded when they are first shown, and what stands in their place if they fail.
import { html, useEffect, useErrorBoundary, useState } from "./vendor/preact-htm.js";
import { ABOUT_UI, read } from "./data/api.js";
import { outage, useOutage } from "./data/connection.js";
import { filesVersion } from "./options.js";
import { Empty } from "./parts.js";
import { keep, load } from "./storage.js";

const SLOW_MS = 1000;
const REPLACED = "txconsul:replaced-version";
const modules = new Map();

const Reload = () => html`<br /><button onClick=${() => location.reload()}>Reload</button>`;

// An upgraded agent no longer has the modules of this page. Only once: a load balancer may have agents of both versions.
async function reloadIfUpgraded() {
  const about = await read(ABOUT_UI).catch(() => null);
  if (!about || about.Version === filesVersion || load("sessionStorage", REPLACED) === filesVersion) return;
  keep("sessionStorage", REPLACED, filesVersion);
  location.reload();
}

// A browser does not try again to load a module that has failed. Only a reload helps, once the agent is back.
function NotLoaded({ error }) {
  const isAway = useOutage()?.cause === "agent";
  useEffect(() => {
    if (isAway) return outage.listen((next) => next?.cause !== "agent" && location.reload());
    reloadIfUpgraded();
  }, [isAway]);
  if (isAway) return html`<${Waiting} />`;
  return html`<${Empty} title="This page could not be loaded">${error.message}<${Reload} /><//>`;
}

const Waiting = () =>
  html`<${Empty} title="Waiting for the agent">This page appears as soon as the agent responds.<//>`;

// module: its path. component: the name under which it exports the component.
// frame: wraps what is said in its place.
function Module({ module, component, properties, frame = (note) => note }) {
  const [, setLoaded] = useState(false);
  const [error, setError] = useState(null);
  const [isSlow, setSlow] = useState(false);
  const isAway = useOutage()?.cause === "agent";
  useEffect(() => {
    if (modules.has(module)) return setLoaded(true);
    if (isAway) return undefined;
    import(module).then((loaded) => {
      modules.set(module, loaded);
      setLoaded(true);
    }, setError);
    const timer = setTimeout(() => setSlow(true), SLOW_MS);
    return () => clearTimeout(timer);
  }, [isAway]);
  if (modules.has(module)) return html`<${modules.get(module)[component]} ...${properties} />`;
  if (error) return frame(html`<${NotLoaded} error=${error} />`);
  if (isAway) return frame(html`<${Waiting} />`);
  return isSlow ? frame(html`<${Empty} title="Loading this page" />`) : null;
}

// An error in the children leaves the rest of the UI working. They are tried again at another address.
export function Guarded({ what, children }) {
  const [error, reset] = useErrorBoundary((caught) => console.error(caught));
  useEffect(() => {
    if (error) reset();
  }, [location.href]);
  if (!error) return children;
  return html`<${Empty} title=${`${what} has failed`}>This is a bug in txconsul: ${String(error)}<${Reload} /><//>`;
}

export const Lazy = (properties) => html`<${Guarded} what="This page"><${Module} ...${properties} /><//>`;
