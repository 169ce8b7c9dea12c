// Keys that work on every page: / goes to the search, the arrows move through a list.

const typing = (element) => element.matches("input, textarea, select, [contenteditable]");

function move(step) {
  const rows = [...document.querySelectorAll("main .row")].filter((row) => row.matches("a, button"));
  const at = rows.indexOf(document.activeElement);
  const next = at < 0 ? rows[0] : rows[at + step];
  if (next) next.focus();
  else if (at === 0) document.querySelector("main [type=search]")?.focus();
  return Boolean(next) || at === 0;
}

// When the focused element vanishes, the nearest one around it gets the focus. Otherwise a keyboard would start again
// at the top of the page.
function keepFocus() {
  let path = []; // from the focused element outwards
  document.addEventListener("focusin", (event) => (path = event.composedPath()));
  document.addEventListener("pointerdown", () => (path = []));
  new MutationObserver(() => {
    if (path[0]?.isConnected !== false || document.activeElement !== document.body) return;
    const around = path.find((one) => one.isConnected && one.closest?.("main, dialog[open]"));
    const next = around || document.getElementById("main");
    if (!next.hasAttribute("tabindex")) next.tabIndex = -1;
    next.focus({ preventScroll: true });
  }).observe(document.body, { childList: true, subtree: true });
}

export function startKeyboard() {
  keepFocus();
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
    const search = document.querySelector("main [type=search]");
    const here = document.activeElement;
    if (event.key === "/" && search && !typing(here)) {
      event.preventDefault();
      search.focus();
      search.select();
    } else if (event.key === "ArrowDown" && (here === search || here.matches("body, .row, [tabindex='-1']"))) {
      if (move(1)) event.preventDefault();
    } else if (event.key === "ArrowUp" && here.matches(".row")) {
      if (move(-1)) event.preventDefault();
    }
  });
}
