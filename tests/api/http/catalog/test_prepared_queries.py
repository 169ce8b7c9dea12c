"""C{/v1/query}: paths, methods, parameters, and what answers look like."""

import json
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.caching import CachedServer
from tests.api.http.asking import Asking, settings
from txconsul.api.http.catalog.prepared_queries import _instance_json
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES
from txconsul.api.http.service_instance_cache import RenderedInstances
from txconsul.basics.sized_cache import Budget
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.catalog.nodes import CheckServiceNode, Node, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck


class QueryTests(SynchronousTestCase):
    """The paths of prepared queries."""

    def setUp(self) -> None:
        self.asking = Asking()
        for number, status in ((1, "passing"), (2, "")):
            checks = (HealthCheck(check_id="up", status=status, service_id="web"),) if status else None
            service = NodeService(id="web", service="web", port=8000 + number)
            request = RegisterRequest(node=f"n{number}", address=f"10.0.0.{number}", service=service, checks=checks)
            self.asking.served.call("Catalog.Register", request)

    def create(self, **fields: Any) -> str:
        """Create a query; its id."""
        fields.setdefault("Service", {"Service": "web"})
        answer = self.asking.ask("POST", "/v1/query", json.dumps(fields).encode())
        self.assertEqual(answer.status, 200, answer.body)
        id: str = json.loads(answer.body)["ID"]  # type: ignore[arg-type]
        return id

    def refused(self, status: int, words: str, method: str, target: str, body: bytes = b"") -> bytes:
        """A request is refused; the answer's head."""
        answer = self.asking.ask(method, target, body)
        self.assertEqual((answer.status, answer.body), (status, words.encode()))
        return answer.head

    def test_lives(self) -> None:
        """A query is created, listed, read, changed and deleted."""
        id = self.create(Name="q", DNS={"TTL": "10s"})
        shown = self.asking.get(f"/v1/query/{id}")
        self.assertEqual(self.asking.get("/v1/query"), shown)
        self.assertEqual((shown[0]["Name"], shown[0]["DNS"], shown[0]["Service"]["Tags"]), ("q", {"TTL": "10s"}, None))
        # the id comes from the path, not from the body
        body = b'{"ID": "x", "Name": "other", "Service": {"Service": "web"}}'
        answer = self.asking.ask("PUT", f"/v1/query/{id}", body)
        self.assertEqual((answer.status, answer.body), (200, b""))
        self.assertEqual(self.asking.get(f"/v1/query/{id}")[0]["Name"], "other")
        self.assertEqual(self.asking.ask("DELETE", f"/v1/query/{id}").body, b"")
        head = self.refused(404, "Query not found", "GET", f"/v1/query/{id}")
        self.assertIn(b"X-Consul-Knownleader: false", head)
        self.assertEqual(self.asking.get("/v1/query"), [])

    def test_executed(self) -> None:
        """
        Executing a prepared query returns its instances, with the index and the consistency level in both the headers
        and the body.
        """
        self.create(Name="q")
        answer = self.asking.ask("GET", "/v1/query/q/execute?stale")
        self.assertIn(b"X-Consul-Effective-Consistency: stale\r\n", answer.head)
        self.assertIn(b"X-Consul-Index: 1\r\n", answer.head)
        shown = json.loads(answer.body)  # type: ignore[arg-type]
        nodes = sorted(shown.pop("Nodes"), key=lambda one: str(one["Node"]["Node"]))
        self.assertEqual([one["Node"]["Address"] for one in nodes], ["10.0.0.1", "10.0.0.2"])
        self.assertEqual((nodes[0]["Checks"][0]["CheckID"], nodes[1]["Checks"]), ("up", None))
        self.assertIsNone(nodes[0]["Service"]["Tags"])
        expected: dict[str, Any] = {"Service": "web", "Datacenter": "dc1", "PeerName": "", "DNS": {"TTL": ""}}
        expected |= {"Failovers": 0, "Index": 1, "LastContact": 0, "KnownLeader": True, "ConsistencyLevel": "stale"}
        expected |= {"NotModified": False, "Backend": 0, "ResultsFilteredByACLs": False}
        self.assertEqual(shown, expected)
        self.assertTrue(self.asking.ask("GET", "/v1/query/q/execute?pretty").body.endswith(b"}\n"))  # type: ignore[union-attr]

    def test_nothingFound(self) -> None:
        """Without instances, the result is an empty list."""
        self.create(Name="none", Service={"Service": "nobody", "Failover": {"NearestN": 3}})
        self.assertEqual(self.asking.get("/v1/query/none/execute")["Nodes"], [])

    def test_parameters(self) -> None:
        """
        Executing a prepared query honors C{limit}, C{connect} and C{near}. An invalid C{limit} or C{connect} gets 500,
        except that C{explain} ignores C{connect}.
        """
        self.create(Name="q")
        self.assertEqual(len(self.asking.get("/v1/query/q/execute?limit=1")["Nodes"]), 1)
        self.assertEqual(len(self.asking.get("/v1/query/q/execute?limit=%2B1&connect=0")["Nodes"]), 1)
        self.assertEqual(self.asking.get("/v1/query/q/execute?connect=t")["Nodes"], [])
        for _ in range(5):
            near = self.asking.get("/v1/query/q/execute?near=N2")["Nodes"]
            self.assertEqual(near[0]["Node"]["Node"], "n2")
        words = 'Bad limit: strconv.Atoi: parsing "many": invalid syntax'
        for kind in ("execute", "explain"):
            head = self.refused(500, words, "GET", f"/v1/query/q/{kind}?limit=many")
            self.assertNotIn(b"X-Consul-Index", head)
        words = 'Bad limit: strconv.Atoi: parsing "9223372036854775808": value out of range'
        self.refused(500, words, "GET", "/v1/query/q/execute?limit=9223372036854775808")
        words = "Error parsing 'connect' value: strconv.ParseBool: parsing \"perhaps\": invalid syntax"
        self.refused(500, words, "GET", "/v1/query/q/execute?connect=perhaps")
        self.assertEqual(self.asking.ask("GET", "/v1/query/q/explain?connect=perhaps").status, 200)

    def test_asker(self) -> None:
        """
        A query with C{Near} set to C{_ip} lists first the node at the first address in C{X-Forwarded-For}. An invalid
        header is no error.
        """
        self.create(Name="q", Service={"Service": "web", "Near": "_ip"})
        for _ in range(5):
            answer = self.asking.ask("GET", "/v1/query/q/execute", x_forwarded_for="10.0.0.2, 10.0.0.1")
            self.assertEqual(json.loads(answer.body)["Nodes"][0]["Node"]["Node"], "n2")  # type: ignore[arg-type]
        self.assertEqual(self.asking.ask("GET", "/v1/query/q/execute", x_forwarded_for="nonsense").status, 200)

    def test_names(self) -> None:
        """A prepared query's name may contain a slash, or be the word C{execute}."""
        self.create(Name="a/b")
        self.create(Name="execute")
        for target in ("a/b/execute", "execute/execute", "execute"):
            self.assertEqual(len(self.asking.get(f"/v1/query/{target}")["Nodes"]), 2)
        self.assertEqual(self.asking.get("/v1/query/execute/explain")["Query"]["Name"], "execute")
        self.refused(404, "Query not found", "GET", "/v1/query/explain")

    def test_methods(self) -> None:
        """The supported methods depend on the end of the path."""
        head = self.refused(405, "method POST not allowed", "POST", "/v1/query/q")
        self.assertIn(b"Allow: GET,PUT,DELETE\r\n", head)
        for method in ("PUT", "DELETE", "POST"):
            head = self.refused(405, f"method {method} not allowed", method, "/v1/query/q/execute")
            self.assertIn(b"Allow: GET\r\n", head)
        self.refused(405, "method PUT not allowed", "PUT", "/v1/query")
        for target, allowed in (("q", b"OPTIONS,GET,PUT,DELETE"), ("q/explain", b"OPTIONS,GET")):
            answer = self.asking.ask("OPTIONS", f"/v1/query/{target}")
            self.assertEqual((answer.status, answer.body), (200, b"{}"))
            self.assertIn(b"Allow: %b\r\n" % allowed, answer.head)

    def test_bodies(self) -> None:
        """
        A prepared query with invalid JSON or an unknown field gets 400. An empty query, or an ID that is no UUID, gets
        500.
        """
        self.refused(400, "Request decode failed: unexpected EOF", "POST", "/v1/query", b"{")
        self.refused(400, "Request decode failed: EOF", "POST", "/v1/query")
        body = b'{"Service": {"Servers": 1}}'
        self.refused(400, 'Request decode failed: json: unknown field "Servers"', "POST", "/v1/query", body)
        self.refused(500, "Invalid prepared query: Must be bound to a session", "POST", "/v1/query", b"null")
        id = self.create(Name="q")
        self.refused(500, "Invalid prepared query: Must be bound to a session", "PUT", f"/v1/query/{id}")
        words = "failed prepared query lookup: index error: UUID must be 36 characters"
        self.refused(500, words, "GET", "/v1/query/x")


class CachedTests(SynchronousTestCase):
    """C{?cached}."""

    def setUp(self) -> None:
        self.asking = Asking()
        self.served = self.asking.served = served = CachedServer()
        self.asking.api = APIDispatcher(served.door, settings(), ROUTES, served.cache)
        served.register("n1")
        answer = self.asking.ask("POST", "/v1/query", b'{"Name": "q", "Service": {"Service": "web"}}')
        self.assertEqual(answer.status, 200)

    def answer(self, target: str, **headers: str) -> HTTPResponse:
        """Return the answer, which needs a turn of the reactor if it is not cached."""
        answer = self.asking.raw("GET", target, **headers)
        self.served.turn()
        return self.successResultOf(answer) if isinstance(answer, Deferred) else answer  # type: ignore[no-any-return]

    def run_query(self, query: str = "", **headers: str) -> tuple[bytes, int]:
        """The answer's head, and how many instances it has."""
        answer = self.answer(f"/v1/query/q/execute?cached{query}", **headers)
        return answer.head, len(json.loads(answer.body)["Nodes"])  # type: ignore[arg-type]

    def test_kept(self) -> None:
        """A cached result is returned despite a new instance, until a request's C{max-age} is less than its age."""
        head, count = self.run_query()
        self.assertIn(b"X-Cache: MISS\r\n", head)
        self.served.register("n2")
        self.served.clock.advance(5)
        head, count = self.run_query(x_forwarded_for="10.0.0.7")
        self.assertIn(b"X-Cache: HIT\r\nAge: 5\r\n", head)
        self.assertEqual(count, 1)
        head, count = self.run_query(cache_control="max-age=3")
        self.assertIn(b"X-Cache: MISS\r\n", head)
        self.assertEqual(count, 2)

    def test_distinct(self) -> None:
        """Requests that differ in C{limit}, C{connect} or C{near} each have their own cache entry."""
        for query in ("&limit=1", "&connect=true", "&near=n1"):
            self.assertIn(b"MISS", self.run_query(query)[0])
            self.assertIn(b"HIT", self.run_query(query)[0])

    def test_absent(self) -> None:
        """With C{?cached}, executing a missing query gets 500 with "Query not found"."""
        answer = self.answer("/v1/query/none/execute?cached")
        self.assertEqual((answer.status, answer.body), (500, b"Query not found"))


class RenderedTests(SynchronousTestCase):
    """Cached JSON of instances."""

    def test_kept(self) -> None:
        """
        The JSON of an instance is reused for the same object, but not for an equal one. With a budget for two, only two
        of three are kept.
        """
        rendered = RenderedInstances(Budget(15_000))
        first, second = [CheckServiceNode(node=Node(node="n"), service=NodeService()) for _ in range(2)]
        once, again, other = [rendered.render(_instance_json, instance) for instance in (first, first, second)]
        self.assertIs(once, again)
        self.assertEqual(once, other)
        self.assertIsNot(once, other)
        rendered.render(_instance_json, replace(first))
        self.assertEqual(len(rendered), 2)
