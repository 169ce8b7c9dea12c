// The frame around each page.
import { html, render, useEffect, useState } from "./vendor/preact-htm.js";
import { Dialogs } from "./dialog.js";
import { startKeyboard } from "./keyboard.js";
import { tryNow, useProblem } from "./live.js";
import { Login, useTokenVersion } from "./login.js";
import { pageFor } from "./pages.js";
import { startRouter, useRoute } from "./router.js";
import { colours, setColours } from "./settings.js";
import { Sidebar } from "./sidebar.js";

const modules = new Map();

// A page, once its module is loaded.
function Page({ module, component, properties }) {
  const [, setLoaded] = useState(false);
  useEffect(() => {
    import(`./pages/${module}.js`).then((loaded) => {
      modules.set(module, loaded);
      setLoaded(true);
    });
  }, []);
  const Component = modules.get(module)?.[component];
  return Component && html`<${Component} ...${properties} />`;
}

function App() {
  const { dc, parts, peer } = useRoute();
  const version = useTokenVersion();
  const problem = useProblem();
  const { module, component, properties } = pageFor(parts);
  const at = ["acls", "overview"].includes(parts[0]) ? parts.slice(0, 2).join("/") : parts[0] || "services";
  return html`<a class="skip" href="#main" target="_self">Skip to the page</a>
    <${Sidebar} key=${`side ${version}`} dc=${dc} at=${at} />
    <main id="main" tabindex="-1">
      ${
        problem &&
        html`<div class="note lost" role="alert"><strong>${problem}</strong>
        <span>What you see may be old. The page tries again, at least every 30 seconds.</span>
        <button onClick=${tryNow}>Try now</button></div>`
      }
      <${Page} key=${`${version} ${peer} ${dc} ${component} ${properties.name || properties.id || ""}`}
        module=${module} component=${component} properties=${{ ...properties, dc, peer }} /></main>
    <${Login} /><${Dialogs} />`;
}

setColours(colours());
startRouter();
startKeyboard();
render(html`<${App} />`, document.body);
