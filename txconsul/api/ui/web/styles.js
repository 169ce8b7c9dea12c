// The style sheets that only some pages need.

const loads = new Map();

// Load styles/NAME.css. A module awaits this before its components are shown.
export function loadStyles(name) {
  if (!loads.has(name)) {
    const href = new URL(`styles/${name}.css`, import.meta.url);
    const link = Object.assign(document.createElement("link"), { rel: "stylesheet", href });
    const loaded = new Promise((done, fail) => {
      link.onload = done;
      link.onerror = () => fail(new Error(`Failed to load ${href}`));
    });
    loads.set(name, loaded);
    document.head.append(link);
  }
  return loads.get(name);
}
