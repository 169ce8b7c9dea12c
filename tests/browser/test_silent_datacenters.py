"""The topology works beside datacenters that do not respond."""

from tests.browser.graphs import GraphTestCase
from tests.browser.scripts import responding

#: Requests to the datacenters far0 to far99 wait until the test calls C{fail}. C{most} of them have waited at once.
SILENT = """{
  const real = fetch;
  const failed = new Promise((done) => (window.fail = done));
  let waiting = (window.most = 0);
  window.fetch = async (path, request) => {
    if (!path.includes("?dc=far")) return real(path, request);
    most = Math.max(most, ++waiting);
    await Promise.race([failed, new Promise((done) => request.signal.addEventListener("abort", done))]);
    waiting--;
    request.signal.throwIfAborted();
    return new Response("No path to datacenter", {status: 500});
  };
}"""


class SilentDatacenterTests(GraphTestCase):
    def setUp(self):
        super().setUp()
        self.run_first(SILENT)
        self.run_first(responding("/v1/catalog/datacenters", ["dc1", *(f"far{number}" for number in range(100))]))
        self.run_first(responding("/v1/catalog/datacenters?relayed", []))

    def test_oneConnection(self):
        """All questions to them hold one connection together, and the page shows its own datacenter meanwhile."""
        self.service("db")
        self.service("web", "db", {"DestinationName": "cache", "Datacenter": "far1", "MeshGateway": {"Mode": "remote"}})
        self.shown.allow("web", "*")
        self.topology("web", "db: allowed", "cache: loading")
        self.assertEventually(lambda: self.browser.execute_script("return most"), 1)

    def test_noFalseNone(self):
        """The page does not say that a service has no upstreams while some records of calls are missing."""
        self.service("loner")
        self.open("dc1/services/loner/topology")
        self.says("Upstreams Looking for calls…")
        self.browser.execute_script("fail()")
        self.says("Upstreams Not known now.", "far7 and 92 more cannot be read now.")
