"""JavaScript that tests run in the pages of the web UI."""

import json

from tests.real.process import ROOT


def refusing(path: str, status: int) -> str:
    """JavaScript after which each request with this in its path gets a status."""
    return f"""{{
        const ask = fetch;
        window.fetch = async (path, options) =>
            String(path).includes('{path}') ? new Response('', {{status: {status}}}) : ask(path, options);
    }}"""


def hanging(path: str) -> str:
    """JavaScript after which no request with this in its path gets a response."""
    return f"""{{
        const ask = fetch;
        window.fetch = (path, options) =>
            String(path).includes('{path}') ? new Promise(() => {{}}) : ask(path, options);
    }}"""


def responding(path: str, value: object) -> str:
    """JavaScript after which each request with this in its path gets a value as JSON."""
    return f"""{{
        const ask = fetch, body = {json.dumps(json.dumps(value))};
        window.fetch = async (path, options) =>
            String(path).includes('{path}') ? new Response(body) : ask(path, options);
    }}"""


#: What the page does before it sends a request that deletes keys.
BEFORE_DELETION = """
const real = (window.realFetch ??= fetch);
window.fetch = async (path, request) => {
  if (request.body?.includes?.("delete-cas")) %s;
  return real(path, request);
};
"""

#: Where script/npm-packages puts axe-core.
AXE = ROOT / ".ci" / "npm" / "node_modules" / "axe-core" / "axe.min.js"

#: What axe-core calls serious or critical: the rule, the element, and how to mend it. Rules that report only
#: lesser faults are not run.
FAULTS = """
const done = arguments[arguments.length - 1];
const lesser = axe._audit.rules.filter((rule) => ["minor", "moderate"].includes(rule.impact));
const rules = Object.fromEntries(lesser.map((rule) => [rule.id, {enabled: false}]));
axe.run({resultTypes: ["violations"], rules}).then(({violations}) => done(violations
  .filter((one) => ["serious", "critical"].includes(one.impact))
  .flatMap((one) => one.nodes.map((node) => `${one.id}: ${node.html}\\n${node.failureSummary}`))), done);
"""
#: Goes to a path below /ui/ without loading the UI again, as the browser's Back button does.
GO = "history.pushState(null, '', `/ui/${arguments[0]}`); dispatchEvent(new PopStateEvent('popstate'))"
COLOURS = "document.documentElement.dataset.theme = arguments[0]"
