"""C{?cached} over HTTP: the paths that support it, its effect, and its headers."""

import json
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.caching import CachedServer
from tests.api.http.asking import settings
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.request_target import ReadDefaults
from txconsul.api.http.route_table import ROUTES
from txconsul.errors import NoKnownServers, NoLeader, RemoteError, ServerUnreachable
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService, ServiceConnect


class CachedTests(SynchronousTestCase):
    """An API whose agent keeps answers."""

    def setUp(self) -> None:
        """A service of one instance."""
        self.start()

    def start(self, **changes: Any) -> None:
        """Begin with other settings."""
        self.server = CachedServer()
        self.server.register("n1")
        self.api = APIDispatcher(self.server.door, settings(**changes), ROUTES, self.server.cache)

    def raw(self, target: str, **headers: str) -> Any:
        """Return the response, or a Deferred."""
        lines = {name.replace("_", "-").encode(): value.encode() for name, value in headers.items()}
        return self.api(Request(b"GET", target.encode(), lines, "127.0.0.1:4000"))

    def get(self, target: str, **headers: str) -> HTTPResponse:
        """The answer, at the latest in the next turn."""
        answer = self.raw(target, **headers)
        if isinstance(answer, Deferred):
            self.server.turn()
            answer = self.successResultOf(answer)
        assert isinstance(answer, HTTPResponse)
        return answer

    def said(self, response: HTTPResponse) -> dict[str, str]:
        """The headers."""
        lines = response.head.decode().split("\r\n")[:-1]
        return dict(line.split(": ", 1) for line in lines)

    def heads(self, target: str, **headers: str) -> tuple[str | None, str | None]:
        """X-Cache and Age."""
        said = self.said(self.get(target, **headers))
        return said.get("X-Cache"), said.get("Age")

    def test_pathsThatHeed(self) -> None:
        """
        On the paths that support C{?cached}, the first request is a miss and the second a hit with an age. Both have
        the same body as an uncached request.
        """
        for path in (
            "catalog/services",
            "catalog/service/web",
            "catalog/connect/web",
            "catalog/datacenters",
            "health/service/web",
            "health/connect/web",
            "health/ingress/web",
        ):
            first, second = self.get(f"/v1/{path}?cached"), self.get(f"/v1/{path}?cached")
            self.assertEqual(self.said(first).get("X-Cache"), "MISS", path)
            self.assertNotIn("Age", self.said(first))
            self.assertEqual((self.said(second).get("X-Cache"), self.said(second).get("Age")), ("HIT", "0"), path)
            self.assertEqual(first.body, second.body)
            self.assertEqual(first.body, self.get(f"/v1/{path}").body)
            self.assertEqual(self.heads(f"/v1/{path}"), (None, None))

    def test_views(self) -> None:
        """
        As in Consul, a health query for mesh instances filters by tag only with C{?cached}, and empty metadata is then
        null.
        """
        native = ServiceConnect(native=True)
        service = NodeService(id="api", service="api", port=80, tags=("a",), meta={}, connect=native)
        request = RegisterRequest(datacenter="dc1", node="n2", address="10.0.0.2", service=service)
        self.server.call("Catalog.Register", request)
        for target, found in {
            "connect/api": 1,
            "connect/api?tag=B": 1,
            "connect/api?cached&tag=A": 1,
            "connect/api?cached&tag=b": 0,
            "service/api?cached": 1,
        }.items():
            instances = json.loads(self.get(f"/v1/health/{target}").body)
            self.assertEqual(len(instances), found, target)
            metadata = [one["Service"]["Meta"] for one in instances]
            self.assertEqual(metadata, [None if "cached" in target else {}] * found, target)

    def test_pathsThatDoNot(self) -> None:
        """Other paths ignore C{?cached}, even if DNS caches their method."""
        for path in ("catalog/nodes", "catalog/node/n1", "health/node/n1", "health/checks/web", "kv/a", "session/list"):
            self.assertEqual(self.heads(f"/v1/{path}?cached"), (None, None), path)

    def test_datacenters(self) -> None:
        """The list of datacenters ignores other parameters, and is stored once."""
        first = self.get("/v1/catalog/datacenters?cached")
        self.assertEqual((first.status, first.body), (200, b'["dc1"]'))
        self.assertNotIn("X-Consul-Index", self.said(first))
        self.assertEqual(self.heads("/v1/catalog/datacenters?cached&dc=other&index=x&wait=y&filter=z")[0], "HIT")

    def test_switchedOff(self) -> None:
        """With C{http_config.use_cache = false}, C{?cached} is ignored, also together with C{?consistent}."""
        self.start(read_defaults=ReadDefaults(use_cache=False))
        self.assertEqual(self.heads("/v1/catalog/services?cached&consistent"), (None, None))

    def test_backend(self) -> None:
        """
        The backend header says C{streaming} for a cached health query of a service. With C{near}, for other queries, or
        with streaming disabled, it says C{blocking-query}.
        """
        backend = "X-Consul-Query-Backend"
        self.assertEqual(self.said(self.get("/v1/health/service/web?cached"))[backend], "streaming")
        self.assertEqual(self.said(self.get("/v1/health/service/web"))[backend], "blocking-query")
        self.assertEqual(self.said(self.get("/v1/health/service/web?cached&near=n1"))[backend], "blocking-query")
        self.assertEqual(self.said(self.get("/v1/health/ingress/web?cached"))[backend], "blocking-query")
        self.assertEqual(self.said(self.get("/v1/catalog/service/web?cached"))[backend], "blocking-query")
        self.start(read_defaults=ReadDefaults(streaming=False))
        self.assertEqual(self.said(self.get("/v1/health/service/web?cached"))[backend], "blocking-query")

    def test_consistency(self) -> None:
        """The header has the consistency of the request, not that of the fetch."""
        header = "X-Consul-Effective-Consistency"
        self.assertEqual(self.said(self.get("/v1/catalog/services?cached"))[header], "leader")
        self.assertEqual(self.said(self.get("/v1/catalog/services?cached&stale"))[header], "stale")
        self.assertEqual(self.get("/v1/catalog/services?cached&consistent").status, 400)

    def test_blocking(self) -> None:
        """A blocking query is answered as a cache miss, and equal queries share the rendered bytes."""
        index = self.said(self.get("/v1/health/service/web?cached"))["X-Consul-Index"]
        waiting = [self.raw(f"/v1/health/service/web?cached&index={index}") for _ in range(3)]
        self.server.turn()
        self.server.register("n2")
        answers = [self.successResultOf(one) for one in waiting]
        self.assertEqual([self.said(one)["X-Cache"] for one in answers], ["MISS"] * 3)
        self.assertEqual(len(json.loads(answers[0].body)), 2)
        self.assertIs(answers[0].body, answers[2].body)
        self.assertIsNot(self.get("/v1/health/service/web?cached&pretty").body, answers[0].body)

    def test_control(self) -> None:
        """
        A value older than C{max-age} is fetched again. Malformed directives are refused, and there is no index header.
        """
        self.get("/v1/catalog/datacenters?cached")
        self.server.clock.advance(65)
        self.assertEqual(self.heads("/v1/catalog/datacenters?cached", cache_control="max-age=70"), ("HIT", "65"))
        self.assertEqual(self.heads("/v1/catalog/datacenters?cached", cache_control="max-age=30"), ("MISS", None))
        self.assertEqual(self.heads("/v1/catalog/datacenters?cached", cache_control="must-revalidate")[0], "MISS")
        self.assertEqual(self.heads("/v1/catalog/datacenters?cached", cache_control="max-age=0")[0], "MISS")
        refused = self.get("/v1/catalog/services?cached", cache_control="max-age=long")
        self.assertEqual((refused.status, refused.body), (400, b"Invalid Cache-Control header."))
        self.assertNotIn("X-Consul-Index", self.said(refused))

    def test_withoutServers(self) -> None:
        """
        Without a leader, a cached answer older than C{max-age} gives the error, unless C{stale-if-error} allows it. An
        answer that is refreshed in the background is still served.
        """
        self.get("/v1/catalog/datacenters?cached")
        self.get("/v1/catalog/services?cached")
        self.server.turn()
        self.server.counting.error = NoLeader()
        self.server.clock.advance(65)
        strict = self.get("/v1/catalog/datacenters?cached", cache_control="max-age=30")
        self.assertEqual((strict.status, strict.body), (500, b"No cluster leader"))
        control = "max-age=30, stale-if-error=3600"
        self.assertEqual(self.heads("/v1/catalog/datacenters?cached", cache_control=control), ("HIT", "65"))
        self.server.register("n2", "db")
        self.server.turn()
        self.server.clock.advance(30)
        self.assertIn(self.heads("/v1/catalog/services?cached"), (("HIT", "30"), ("HIT", "0")))

    def test_nobodyStreams(self) -> None:
        """
        If no server can be reached and a service's health is not cached, the answer is 503, so that clients try another
        agent.
        """
        for error in (
            NoKnownServers(),
            ServerUnreachable(),
            RemoteError("rpc error making call: No path to datacenter"),
        ):
            self.start()
            self.server.counting.error = error
            refused = self.get("/v1/health/service/web?cached")
            self.assertEqual((refused.status, refused.body[:14]), (503, b"resolver error"))
            for path in ("health/service/web?cached&near=n1", "catalog/service/web?cached"):
                self.assertEqual(self.get(f"/v1/{path}").status, 500)
        self.server.counting.error = NoLeader()
        self.assertEqual(self.get("/v1/health/service/db?cached").status, 500)
