"""Many equal blocking queries at one agent, and their cost for the servers."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.cache.query_coalescing import QueryCoalescer
from txconsul.door.door_context import NextHop
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import CallLost, NoLeader
from txconsul.language.duration import SECOND
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.query import Context, QueryOptions, Relayed
from txconsul.testing import MemoryCluster
from txconsul.testing.clock import SimulatedClock

HEALTH = "Health.ServiceNodes"
ANONYMOUS = Context()
#: What waits at servers. An index of long ago is passed at once.
PATHS = [
    f"/v1/{path}{'&' if '?' in path else '?'}index=1"
    for path in (
        "kv/a/b",
        "kv/a/b?raw",
        "kv/a?recurse",
        "kv/a?keys&separator=/",
        "kv/none",
        "catalog/nodes",
        "catalog/nodes?pretty",
        "catalog/services",
        "catalog/service/web",
        "catalog/service/none-such?pretty",
        "catalog/node/client1",
        "catalog/node-services/client1",
        "health/node/client1",
        "health/checks/web",
        "health/state/any",
        "health/service/web",
        "health/service/web?passing&pretty",
        "session/list",
        "coordinate/nodes",
        "internal/ui/nodes",
        "internal/ui/services",
    )
]


class Elsewhere:
    """Servers that answer when the test says so. @ivar calls: the requests, and the Deferreds of the answers."""

    def __init__(self) -> None:
        self.calls: list[tuple[Any, Deferred[Any]]] = []
        self.cancelled = 0

    def send(self, where: NextHop, method: str, request: Any, context: Context) -> Deferred[Any]:
        """Take a call."""
        answer: Deferred[Any] = Deferred(self._cancelled)
        self.calls.append((request, answer))
        return answer

    def _cancelled(self, _: object) -> None:
        self.cancelled += 1


class SharedWaitsTests(SynchronousTestCase):
    """The way to servers that is shared."""

    def setUp(self) -> None:
        """Servers without an answer yet."""
        self.clock = SimulatedClock()
        self.servers = Elsewhere()
        self.waits = QueryCoalescer(self.servers, self.clock, 300.0, 600.0)

    def ask(
        self, index: int = 7, service: str = "web", context: Context = ANONYMOUS, **options: Any
    ) -> Deferred[ReadResponse]:
        """Wait for a service."""
        request = ServiceSpecificRequest(service_name=service, options=QueryOptions(min_query_index=index, **options))
        return self.waits.send(NextHop.SERVER, HEALTH, request, context)

    def test_one(self) -> None:
        """Equal blocking queries share one call and one value, which is rendered once."""
        asked = [self.ask(max_query_time=seconds * SECOND) for seconds in (10, 60)]
        self.clock.advance(0)
        ((request, answer),) = self.servers.calls
        self.assertEqual((request.options.min_query_index, request.options.max_query_time), (7, 60 * SECOND))
        answer.callback(ReadResponse(8, ["a"]))
        answers = [self.successResultOf(one) for one in asked]
        self.assertIs(answers[0], answers[1])
        assert answers[0].view is not None
        rendered = [one.view.rendering("json", lambda value: bytes(str(value), "ascii")) for one in answers]
        self.assertIs(rendered[0], rendered[1])

    def test_distinct(self) -> None:
        """
        Blocking queries share one call to the servers if they differ only in index and wait time. Another consistency
        mode, filter, service or token needs its own call.
        """
        for more in ({}, {"allow_stale": True}, {"require_consistent": True}, {"filter": "a == b"}, {"service": "db"}):
            self.ask(**more)  # type: ignore[arg-type]
            self.ask(9, max_query_time=SECOND, **more)  # type: ignore[arg-type]
        self.ask(context=Context(token="secret"))
        self.clock.advance(0)
        self.assertEqual(len(self.servers.calls), 6)

    def test_passedOn(self) -> None:
        """Queries that do not block, and those of other agents, are forwarded unchanged."""
        self.ask(0)
        self.ask(context=Relayed(method=HEALTH, body=b"\x80"))
        self.assertEqual(len(self.servers.calls), 2)

    def test_timeUp(self) -> None:
        """A client with a shorter wait time gets the current answer when its time is over, while others wait on."""
        long = self.ask(max_query_time=60 * SECOND)
        self.clock.advance(1)
        short = self.ask(max_query_time=8 * SECOND)
        self.clock.advance(0)
        self.servers.calls[1][1].callback(ReadResponse(7, "then"))
        self.clock.advance(8)
        self.assertEqual(len(self.servers.calls), 2)
        self.clock.advance(0.6)
        self.assertEqual(self.servers.calls[2][0].options, QueryOptions())
        self.servers.calls[2][1].callback(ReadResponse(7, "now"))
        self.assertEqual(self.successResultOf(short).value, "now")
        self.assertNoResult(long)

    def test_failure(self) -> None:
        """If the shared call to the servers fails, each waiting query gets that failure."""
        asked = [self.ask(), self.ask()]
        self.clock.advance(0)
        self.servers.calls[0][1].errback(CallLost())
        for one in asked:
            self.failureResultOf(one, CallLost)

    def test_refusedAtOnce(self) -> None:
        """If sending to the servers raises L{NoLeader} immediately, the blocking query fails with that error."""
        self.servers.send = _nobody  # type: ignore[method-assign]
        asked = self.ask()
        self.clock.advance(0)
        self.failureResultOf(asked, NoLeader)

    def test_cancelled(self) -> None:
        """The shared call to the servers is cancelled only when the last waiting query is cancelled."""
        asked = [self.ask(), self.ask()]
        self.clock.advance(0)
        for one, cancelled in zip(asked, (0, 1), strict=True):
            one.cancel()
            self.failureResultOf(one)
            self.clock.advance(0)
            self.assertEqual(self.servers.cancelled, cancelled)


def _nobody(*_: object) -> Any:
    raise NoLeader()


@slow
class ClusterTests(SynchronousTestCase):
    """A client agent and three servers."""

    def setUp(self) -> None:
        """A service that many wait for."""
        self.cluster = MemoryCluster(servers=3, clients=1, configuration={"use_streaming_backend": False}).start()
        (self.client,) = self.cluster.clients
        self.cluster.until(lambda: self.client.ask("GET", "/v1/status/leader").json() != "", 30)
        self.register("a")
        self.index = self.client.ask("GET", "/v1/health/service/web").index

    def register(self, node: str) -> None:
        """Register another instance."""
        it = {"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}}
        self.assertEqual(self.cluster.servers[0].ask("PUT", "/v1/catalog/register", it).text, "true")

    def asked(self) -> int:
        """The number of requests to servers for a service's health."""
        return sum(
            server.agent.delegate.door.asked[HEALTH] for server in self.cluster.servers if server.agent is not None
        )

    def waiting(self) -> int:
        """The number of blocking queries at the servers."""
        return sum(server.agent.context.blocking for server in self.cluster.servers if server.agent is not None)

    @slow
    def test_oneWatcher(self) -> None:
        """
        Two hundred equal queries at a client agent are one query at the servers, and all are answered after a change.
        """
        for options in ("", "&consistent", "&stale"):
            index = self.client.ask("GET", "/v1/health/service/web").index
            self.cluster.advance(1)
            alone, asked = self.waiting(), self.asked()
            path = f"/v1/health/service/web?index={index}&wait=60s{options}"
            waiting = [self.client.request("GET", path) for _ in range(200)]
            self.cluster.advance(5)
            self.assertEqual(self.waiting(), alone + 1)
            # Each question passes a server, and perhaps the leader after it.
            self.assertLess(self.asked() - asked, 20)
            self.register(f"b{options[1:]}")
            self.cluster.advance(1)
            answers = [self.successResultOf(one) for one in waiting]
            self.assertEqual(len({one.body for one in answers}), 1)
            self.assertIn(f"b{options[1:]}", {one["Node"]["Node"] for one in answers[0].json()})
            self.assertEqual(self.waiting(), alone)

    def test_sameAnswers(self) -> None:
        """
        For each path in C{PATHS}, concurrent blocking queries get the same status, body and index as a further request
        for that path.
        """
        self.client.ask("PUT", "/v1/kv/a/b", "one")
        self.client.ask("PUT", "/v1/session/create", {"Node": self.client.name, "Name": "s"})
        self.cluster.advance(30)
        for path in PATHS:
            both = [self.client.request("GET", path) for _ in range(2)]
            alone = self.client.ask("GET", path)
            self.assertIn(alone.status, (200, 404), path)
            for one in map(self.cluster.result, both):
                self.assertEqual((one.status, one.body, one.index), (alone.status, alone.body, alone.index), path)

    def test_serverLost(self) -> None:
        """If the server of a shared query fails, another one is used. The waiting clients do not notice."""
        path = f"/v1/health/service/web?index={self.index}&wait=120s"
        waiting = [self.client.request("GET", path) for _ in range(100)]
        self.cluster.advance(2)
        leader = self.cluster.leader()
        assert leader is not None
        leader.kill()
        self.cluster.advance(20)
        for one in waiting:
            self.assertNoResult(one)
        it = {"Node": "late", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}}
        self.assertEqual(self.client.ask("PUT", "/v1/catalog/register", it).text, "true")
        self.cluster.advance(2)
        self.assertEqual({len(self.successResultOf(one).json()) for one in waiting}, {2})
