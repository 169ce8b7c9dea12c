// The frame around each page.
import { html, render, useEffect } from "./vendor/preact-htm.js";
import { Banner } from "./frame/banner.js";
import { startProbes, watchDatacenter } from "./data/connection.js";
import { Dialogs } from "./dialog.js";
import { startKeyboard } from "./frame/keyboard.js";
import { ImportsNote, OfPeer, useImports } from "./imports.js";
import { Guarded, Lazy } from "./lazy.js";
import { Login, finishLogin, useTokenVersion } from "./frame/login.js";
import { pageFor } from "./pages.js";
import { PaletteIfOpen } from "./frame/palette_button.js";
import { startRouter, useRoute } from "./router.js";
import { colours, setColours } from "./settings.js";
import { Sidebar } from "./frame/sidebar.js";

// The link alone would leave the page, since it is relative to the base address.
function skipMenu(event) {
  event.preventDefault();
  document.getElementById("main").focus();
}

function App({ callback }) {
  const { dc, parts, peer } = useRoute();
  const version = useTokenVersion();
  useEffect(() => watchDatacenter(dc), [dc]);
  // Only now do the hooks above notice a change of the address or the token.
  useEffect(() => {
    if (callback) finishLogin(callback);
  }, []);
  const { module, component, properties } = pageFor(parts);
  const imports = useImports(dc, [{ PeerName: peer }]);
  return html`<a class="skip" href="#main" onClick=${skipMenu}>Skip to the page</a>
    <${Guarded} what="The menu"><${Sidebar} key=${version} dc=${dc} /><//>
    <main id="main" tabindex="-1">
      <${Banner} /><${ImportsNote} dc=${dc} imports=${imports} />
      <${OfPeer} imports=${imports} peer=${peer}><${Lazy} key=${`${version} ${peer} ${dc} ${component} ${properties.name || properties.id || ""}`}
        module=${`./pages/${module}.js`} component=${component} properties=${{ ...properties, dc, peer }} /><//></main>
    <${Login} /><${PaletteIfOpen} dc=${dc} /><${Dialogs} key=${version} />`;
}

// callback: the parameters with which an OIDC provider has sent the browser back, or null.
export function startApp(callback) {
  setColours(colours());
  startRouter();
  startKeyboard();
  startProbes();
  render(html`<${App} callback=${callback} />`, document.body);
}
