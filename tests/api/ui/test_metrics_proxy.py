"""The way from the web UI to the server that has the metrics."""

from collections.abc import Sequence

from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking, settings
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES
from txconsul.api.ui.metrics_proxy import metrics_route

PROXY = "/v1/internal/ui/metrics-proxy"


class MetricsProxyTests(SynchronousTestCase):
    """Which requests are sent on."""

    def serve(self, base_url: str, paths: Sequence[str] = ()) -> Asking:
        """An API with a proxy whose requests are noted."""
        self.sent: list[str] = []

        def fetch(url: str) -> Deferred[tuple[int, str, bytes]]:
            self.sent.append(url)
            return succeed((207, "text/x", b"found"))

        asking = Asking()
        asking.api = APIDispatcher(asking.served.door, settings(), [*ROUTES, metrics_route(base_url, paths, fetch)])
        return asking

    def test_forward(self) -> None:
        """Path and query are sent to the configured address, and the response comes back."""
        asking = self.serve("http://192.0.2.1:9090/base/")
        answer = asking.ask("GET", PROXY + "/api/v1/query?query=a%7Bb%3D%22c%22%7D&x")
        self.assertEqual((answer.status, answer.body), (207, b"found"))
        self.assertIn(b"Content-Type: text/x\r\n", answer.head)
        self.assertEqual(self.sent, ["http://192.0.2.1:9090/base/api/v1/query?query=a%7Bb%3D%22c%22%7D&x"])

    def test_token(self) -> None:
        """
        The query parameter C{token} is removed, even if its name is percent-encoded, before the request goes to the
        metrics server.
        """
        asking = self.serve("http://192.0.2.1:9090")
        asking.ask("GET", PROXY + "/api/v1/query?token=secret&query=up&tok%65n=secret")
        self.assertEqual(self.sent, ["http://192.0.2.1:9090/api/v1/query?query=up"])

    def test_allowedPaths(self) -> None:
        """Other paths than the allowed ones are refused."""
        asking = self.serve("http://192.0.2.1:9090", ["/api/v1/query"])
        for path, status in {"/api/v1/query": 207, "/api/v1/admin": 403, "/api/v1/query/x": 403, "/": 403}.items():
            self.assertEqual(asking.ask("GET", PROXY + path).status, status, path)
        self.assertEqual(self.sent, ["http://192.0.2.1:9090/api/v1/query"])

    def test_outside(self) -> None:
        """No path leads out of the base URL, to another host or into the query."""
        asking = self.serve("http://192.0.2.1:9090/base")
        for path in ("/..%2fsecret", "/x%2f..%2f..%2fsecret", "/%2e%2e%2fbases"):
            self.assertEqual(asking.ask("GET", PROXY + path).status, 400, path)
        self.assertEqual(self.sent, [])
        asking.ask("GET", PROXY + "/@192.0.2.9%3fa%23b")
        self.assertEqual(self.sent, ["http://192.0.2.1:9090/base/%40192.0.2.9%3Fa%23b"])

    def test_onlyReads(self) -> None:
        """A POST to the metrics proxy gets status 405 and is not sent on."""
        self.assertEqual(self.serve("http://192.0.2.1:9090").ask("POST", PROXY + "/x").status, 405)
        self.assertEqual(self.sent, [])
