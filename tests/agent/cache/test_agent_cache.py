"""The agent's cache above a real door, by the clock."""

import math
from random import Random
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, fail
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.caching import CachedServer
from txconsul.agent.cache.cache_settings import CACHED
from txconsul.agent.cache.fetches import FETCH_SECONDS
from txconsul.agent.cache.waiting_clients import NoCachedResponse
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.caching.entry import FAILURES_FREE, FetchLimits
from txconsul.door.method_registry import Read
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, NoLeader, PermissionDenied, TooManyRequests
from txconsul.language.duration import SECOND
from txconsul.records.catalog.nodes import DeregisterRequest
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context, QueryOptions

WEB = ServiceSpecificRequest(datacenter="dc1", service_name="web")
ALL = DCSpecificRequest(datacenter="dc1")
HEALTH = "Health.ServiceNodes"


class SubscriptionTests(SynchronousTestCase):
    """There is one entry for each distinct query."""

    def setUp(self) -> None:
        """A server with one instance."""
        self.server = CachedServer()
        self.server.register("n1")

    def first(self, method: str = HEALTH, request: Any = WEB, **options: Any) -> ReadResponse:
        """The answer to a request that is not in the cache."""
        waiting = self.server.ask(method, request, **options)
        self.assertIsInstance(waiting, Deferred)
        self.server.turn()
        return self.successResultOf(waiting)  # type: ignore[no-any-return]

    def hit(self, method: str = HEALTH, request: Any = WEB, **options: Any) -> ReadResponse:
        """Return the cached answer."""
        answer = self.server.ask(method, request, **options)
        assert type(answer) is ReadResponse
        assert answer.cached is not None
        self.assertTrue(answer.cached.hit)
        return answer

    def test_missThenHit(self) -> None:
        """The first request is a miss, the next one a hit. The entry follows the catalog without further requests."""
        miss = self.first()
        assert miss.cached is not None
        self.assertEqual((miss.cached.hit, len(miss.value)), (False, 1))
        hit = self.hit()
        self.assertIs(hit.value, miss.value)
        self.server.turn()
        self.server.register("n2")
        self.assertEqual(len(self.hit().value), 2)
        self.assertEqual(self.server.cache.counts["hit", "health-services"], 2)

    def test_blocking(self) -> None:
        """
        Five equal blocking queries are answered with one shared value as soon as the service changes. The cache then
        sends only one new query to the server.
        """
        index = self.first().index
        waiting = [self.server.ask(HEALTH, WEB, min_query_index=index) for _ in range(5)]
        self.server.turn()
        asked = len(self.server.counting.asked)
        self.server.register("n2")
        answers = [self.successResultOf(one) for one in waiting]
        self.assertEqual(len({id(one.value) for one in answers}), 1)
        self.assertEqual(len({id(one.view) for one in answers}), 1)
        self.assertTrue(all(one.index > index and not one.cached.hit for one in answers))
        self.server.turn()
        self.assertEqual(self.server.counting.asked[asked:], [(HEALTH, answers[0].index, "")])

    def test_othersDoNotWake(self) -> None:
        """A change of another service does not answer a blocking query."""
        index = self.first().index
        waiting = self.server.ask(HEALTH, WEB, min_query_index=index)
        self.server.turn()
        self.server.register("n9", "db")
        self.assertNoResult(waiting)

    def test_waitEnds(self) -> None:
        """
        A blocking query returns the unchanged index after its wait time, which defaults to 300 seconds and is limited
        to 600.
        """
        index = self.first().index
        for wait, seconds in ((8, 8.0), (0, 300.0), (7200, 600.0)):
            waiting = self.server.ask(HEALTH, WEB, min_query_index=index, max_query_time=wait * SECOND)
            self.server.turn()
            self.server.clock.advance(seconds - 0.1)
            self.assertNoResult(waiting)
            self.server.clock.advance(0.1)
            answer = self.successResultOf(waiting)
            self.assertEqual((answer.index, answer.cached.hit), (index, False))

    def test_longPollsFollow(self) -> None:
        """The cache sends a new blocking query to the server when the previous one has timed out."""
        self.first()
        self.server.turn()
        asked = len(self.server.counting.asked)
        self.server.clock.advance(FETCH_SECONDS * 17 / 16)
        self.server.turn()
        self.assertEqual(len(self.server.counting.asked), asked + 1)

    def test_distinct(self) -> None:
        """
        Requests with another filter, tags, token or C{passing} flag get their own cache entries. Requests that differ
        only in staleness, wait time or the order of tags share one.
        """
        self.first()
        self.hit(allow_stale=True)
        self.hit(max_query_time=SECOND)
        self.first(filter="Service.Port == 80")
        self.first(request=ServiceSpecificRequest(datacenter="dc1", service_name="web", must_be_passing=True))
        self.first(request=ServiceSpecificRequest(datacenter="dc1", service_name="web", service_tags=("a", "b")))
        self.hit(request=ServiceSpecificRequest(datacenter="dc1", service_name="web", service_tags=("b", "a")))
        waiting = self.server.ask(HEALTH, WEB, token="secret")
        self.assertIsInstance(waiting, Deferred)
        self.assertIn((HEALTH, 0, "secret"), self.server.counting.asked)
        self.server.turn()
        self.successResultOf(waiting)
        self.assertEqual(len(self.server.cache), 5)

    def test_sharedByTokens(self) -> None:
        """An answer that does not depend on the token is stored once."""
        self.first("Catalog.ListDatacenters", ALL)
        answer = self.server.ask("Catalog.ListDatacenters", ALL, token="secret")
        self.assertEqual(answer.value, ["dc1"])

    def test_ageing(self) -> None:
        """A value that is not refreshed ages. A request with a lower C{max_age} fetches it again."""
        self.first("Catalog.ListDatacenters", ALL)
        self.server.clock.advance(65)
        hit = self.hit("Catalog.ListDatacenters", ALL, max_age=100 * SECOND)
        assert hit.cached is not None
        self.assertEqual(hit.cached.age, 65.0)
        self.first("Catalog.ListDatacenters", ALL, max_age=30 * SECOND)
        self.first("Catalog.ListDatacenters", ALL, must_revalidate=True)

    def test_passedOn(self) -> None:
        """Requests without C{use_cache}, and methods that are never cached, are sent to the door."""
        answer = self.server.cache.call(HEALTH, WEB, Context())
        self.assertIsNone(answer.cached)
        cached = QueryOptions(use_cache=True)
        answer = self.server.cache.call("KVS.Get", KeyRequest(datacenter="dc1", key=b"k", options=cached), Context())
        self.assertIsNone(answer.cached)
        self.assertEqual(len(self.server.cache), 0)

    def test_otherMethods(self) -> None:
        """Three catalog methods are cached too, and the cached list of services follows a new registration."""
        node = NodeSpecificRequest(datacenter="dc1", node="n1")
        for method, request in (
            ("Catalog.ListServices", ALL),
            ("Catalog.ServiceNodes", WEB),
            ("Catalog.NodeServices", node),
        ):
            self.first(method, request)
            self.server.turn()
        self.server.register("n2", "db")
        self.assertEqual(set(self.hit("Catalog.ListServices", ALL).value), {"web", "db"})
        self.assertEqual(len(self.hit("Catalog.ServiceNodes", WEB).value), 1)
        self.assertEqual(self.hit("Catalog.NodeServices", node).value[0].node, "n1")

    def test_serversFailAndReturn(self) -> None:
        """
        While no server answers, the value stays and ages, and blocking queries fail. It recovers with the servers.
        """
        index = self.first().index
        self.server.turn()
        self.server.counting.error = NoLeader()
        waiting = self.server.ask(HEALTH, WEB, min_query_index=index)
        self.server.register("n2")  # ends the poll; the next one fails
        self.assertEqual(len(self.successResultOf(waiting).value), 2)
        self.server.turn()
        waiting = self.server.ask(HEALTH, WEB, min_query_index=index + 1)
        self.server.turn()
        self.failureResultOf(waiting, NoLeader)
        for _ in range(40):
            self.server.clock.advance(1)
        hit = self.hit()
        assert hit.cached is not None
        self.assertEqual((len(hit.value), hit.cached.age), (2, 40.0))
        self.server.register("n3")
        self.server.counting.error = None
        self.server.clock.pump([1.0] * 120)
        hit = self.hit()
        assert hit.cached is not None
        self.assertEqual((len(hit.value), hit.cached.age), (3, 0.0))

    def test_refused(self) -> None:
        """
        A cache entry survives L{TooManyRequests}, but L{PermissionDenied} removes it and fails the request. The denial
        itself is not cached.
        """
        self.first()
        self.server.turn()
        self.server.counting.error = TooManyRequests()
        self.server.register("n2")
        self.server.turn()
        self.hit()
        self.server.counting.error = PermissionDenied()
        self.server.clock.pump([1.0] * 10)
        waiting = self.server.ask(HEALTH, WEB)
        self.server.turn()
        self.failureResultOf(waiting, PermissionDenied)
        self.assertEqual(len(self.server.cache), 0)
        self.server.counting.error = None
        self.first()

    def test_badFilter(self) -> None:
        """A request with an invalid filter fails with the filter's error, also when it is repeated."""
        for _ in range(2):
            waiting = self.server.ask(HEALTH, WEB, filter="no ==")
            self.server.turn()
            self.assertIn("Failed", str(self.failureResultOf(waiting).value))

    def test_brokenSource(self) -> None:
        """
        If the server's method raises an unexpected exception, that is logged and the caller gets "Internal error".
        """
        self.server.counting._door = _Broken()
        waiting = self.server.ask(HEALTH, WEB)
        self.server.turn()
        self.assertEqual(str(self.failureResultOf(waiting).value), "Internal error")
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), FAILURES_FREE + 1)

    def test_brokenCore(self) -> None:
        """
        An unexpected exception in the cache ends the cache, not the agent. Blocking queries fail, other requests go on.
        """
        index = self.first().index
        waiting = self.server.ask(HEALTH, WEB, min_query_index=index)
        self.patch(self.server.cache._core, "take_output", lambda: [object()])
        self.server.ask("Catalog.ListServices", ALL).addErrback(lambda _: None)
        self.assertEqual(str(self.failureResultOf(waiting).value), "Internal error")
        self.assertIsNone(self.server.ask(HEALTH, WEB).cached)
        self.assertEqual(len(self.flushLoggedErrors(KeyError)), 1)

    def test_clientGoes(self) -> None:
        """If one client cancels its query, the others and the query at the server go on."""
        index = self.first().index
        waiting = [self.server.ask(HEALTH, WEB, min_query_index=index) for _ in range(2)]
        waiting[0].cancel()
        self.failureResultOf(waiting[0], CancelledError)
        self.server.turn()
        self.server.register("n2")
        self.assertEqual(len(self.successResultOf(waiting[1]).value), 2)

    def test_goesAtTheEnd(self) -> None:
        """A query that is cancelled in the turn of its answer or error gets only the cancellation."""
        for error in (None, PermissionDenied()):
            self.server.counting.error = error
            waiting = self.server.ask(HEALTH, WEB)  # found at once, and sent in the next turn
            waiting.cancel()
            self.failureResultOf(waiting, CancelledError)
            self.server.turn()
            self.server.cache.close()
            self.setUp()

    def test_expiry(self) -> None:
        """An entry that is not read any more expires, and its blocking query at the server ends."""
        self.first()
        self.server.turn()
        self.server.clock.pump([60.0] * 21)
        self.assertEqual(len(self.server.cache), 0)
        asked = len(self.server.counting.asked)
        self.server.register("n2")
        self.server.turn()
        self.assertEqual(len(self.server.counting.asked), asked)
        self.assertEqual(self.server.clock.getDelayedCalls(), [])

    def test_limits(self) -> None:
        """
        An entry is refreshed only once in ten seconds with a fetch rate of 0.1, and at each change after the limit is
        lifted.
        """
        self.server = CachedServer(FetchLimits(0.1, 1))
        self.server.register("n1")
        self.first()
        self.server.register("n2")
        self.server.clock.advance(5)
        self.assertEqual(len(self.hit().value), 1)
        self.server.clock.advance(5)
        self.server.turn()
        self.assertEqual(len(self.hit().value), 2)
        self.server.cache.limit(FetchLimits())
        self.server.clock.advance(10)
        self.server.turn()
        for number in range(3, 8):
            self.server.register(f"n{number}")
            self.server.turn()
        self.assertEqual(len(self.hit().value), 7)

    def test_noAnswerInTime(self) -> None:
        """
        With an empty cache and no leader, a blocking query fails with L{NoCachedResponse} after its wait time. An
        ordinary request waits longer, and fails with L{NoLeader}.
        """
        self.server.context.status = self.server.context.status._replace(
            is_leader=False, leader_known=False, caught_up=False
        )
        impatient = self.server.ask(HEALTH, WEB, min_query_index=1, max_query_time=SECOND)
        waiting = self.server.ask(HEALTH, WEB, max_query_time=SECOND)
        self.server.turn()
        self.server.clock.advance(1)
        self.failureResultOf(impatient, NoCachedResponse)
        self.assertNoResult(waiting)
        self.server.clock.pump([1.0] * 8)
        self.failureResultOf(waiting, NoLeader)

    def test_close(self) -> None:
        """
        Closing the cache answers a blocking query with the cached value, fails a request that has none, and leaves no
        delayed call. Later requests bypass the cache.
        """
        index = self.first().index
        waiting = self.server.ask(HEALTH, WEB, min_query_index=index)
        self.server.context.status = self.server.context.status._replace(
            is_leader=False, leader_known=False, caught_up=False
        )
        never = self.server.ask("Catalog.ListServices", ALL)
        self.server.cache.close()
        self.assertEqual(self.successResultOf(waiting).index, index)
        self.failureResultOf(never, NoCachedResponse)
        self.assertEqual(self.server.clock.getDelayedCalls(), [])
        self.server.lead()
        self.assertIsNone(self.server.ask(HEALTH, WEB).cached)

    def test_everyRowIsAMethod(self) -> None:
        """
        Each entry of C{CACHED} names an RPC method whose request has options. Only methods that support blocking are
        marked as blocking or refreshed.
        """
        for name, kind in CACHED.items():
            method = METHODS[name]
            self.assertIn("options", method.request.__struct_fields__, name)
            blocks = isinstance(method, Read) or name == "Peering.List"  # which passes its request to a read
            self.assertTrue(blocks or not (kind.refreshes or kind.blocks), name)


class _Follower:
    """
    A client that watches a service: it repeats the query with the index of its last answer.

    @ivar seen: names of nodes, as in the last answer.
    """

    def __init__(self, server: CachedServer, service: str) -> None:
        self._server = server
        self._request = ServiceSpecificRequest(datacenter="dc1", service_name=service)
        self._index = 0
        self.backwards = False
        self.asking = False
        self.seen: list[str] = []

    def ask(self) -> None:
        """Send the query, unless one is pending."""
        if self.asking:
            return
        self.asking = True
        answer = self._server.ask(HEALTH, self._request, min_query_index=self._index, max_query_time=60 * SECOND)
        if isinstance(answer, Deferred):
            answer.addCallbacks(self._take, lambda _: setattr(self, "asking", False))
        else:
            self._take(answer)

    def _take(self, answer: ReadResponse) -> None:
        self.asking = False
        self.backwards = self.backwards or answer.index < self._index
        self._index = answer.index
        self.seen = [one.node.node for one in answer.value]


class FollowingTests(SynchronousTestCase):
    """Watching through the cache, whatever happens."""

    @slow
    def test_nothingIsMissed(self) -> None:
        """
        Services change, servers fail and return, fetches are limited, entries expire. In the end all clients have the
        current state, and no client has seen an index go back.
        """
        for seed in range(25):
            rng = Random(seed)
            server = CachedServer(FetchLimits(rng.choice([1.0, math.inf]), rng.choice([1, 2])))
            server.register("n0", "first")
            followers = [_Follower(server, service) for service in ("web", "db", "web", "none")]
            for _ in range(60):
                action = rng.random()
                node = f"n{rng.randrange(4)}"
                if action < 0.4:
                    server.register(node, rng.choice(["web", "db", "other"]))
                elif action < 0.5:
                    server.call("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node=node))
                elif action < 0.6:
                    server.counting.error = rng.choice([None, NoLeader(), PermissionDenied()])
                server.clock.advance(rng.choice([0, 0, 0.5, 30, 1300]))
                for one in followers:
                    if rng.random() < 0.7:
                        one.ask()
            server.counting.error = None
            for _ in range(200):
                for one in followers:
                    one.ask()
                server.clock.advance(1)
            for one, service in zip(followers, ("web", "db", "web", "none"), strict=True):
                truth = server.call(HEALTH, ServiceSpecificRequest(datacenter="dc1", service_name=service))
                self.assertEqual(one.seen, [it.node.node for it in truth.value], seed)
                self.assertFalse(one.backwards, seed)


class _Broken:
    """A door with a mistake in it."""

    def call(self, method: str, request: Any, context: Any) -> Any:
        return fail(ZeroDivisionError())

    def watch_token(self, token: str, callback: Any) -> Any:
        return lambda: None


class WatchTests(SynchronousTestCase):
    """Being called back when an answer may have changed."""

    def setUp(self) -> None:
        """A kept answer, and one of the door's."""
        self.server = CachedServer()
        self.server.register("n1")
        self.kept = ServiceSpecificRequest(
            datacenter="dc1", service_name="web", options=QueryOptions(use_cache=True, allow_stale=True)
        )
        self.called: list[str] = []

    def keep(self) -> None:
        """Have the answer kept."""
        self.server.ask(HEALTH, WEB)
        self.server.turn()
        self.server.turn()

    def watch(self, *asked: tuple[str, Any]) -> Any:
        """Watch."""
        return self.server.cache.watch(asked, lambda: self.called.append("x"))

    def test_changed(self) -> None:
        """
        A watch calls back once at the first change of its service, and not for another service or a second change.
        """
        self.keep()
        self.watch((HEALTH, self.kept))
        self.server.register("n9", "db")
        self.assertEqual(self.called, [])
        self.server.register("n2")
        self.server.register("n3")
        self.assertEqual(self.called, ["x"])

    def test_stopped(self) -> None:
        """After the stop, the callback is not called."""
        self.keep()
        stop = self.watch((HEALTH, self.kept), ("KVS.Get", KeyRequest(datacenter="dc1", key=b"k")))
        stop()
        self.server.register("n2")
        self.assertEqual(self.called, [])

    def test_elsewhere(self) -> None:
        """A watch of one cached and one uncached query calls back only once, although both results change."""
        self.keep()
        self.watch((HEALTH, self.kept), ("Catalog.ListServices", ALL))
        self.server.register("n9", "db")
        self.server.register("n2")
        self.assertEqual(self.called, ["x"])

    def test_notKept(self) -> None:
        """
        C{watch} returns C{None} and never calls back if one of its cached queries has no entry, or an entry that is not
        refreshed.
        """
        self.assertIsNone(self.watch((HEALTH, self.kept)))
        self.keep()
        everywhere = DCSpecificRequest(datacenter="dc1", options=QueryOptions(use_cache=True))
        self.server.cache.call("Catalog.ListDatacenters", everywhere, Context())
        self.server.turn()
        self.assertIsNone(self.watch((HEALTH, self.kept), ("Catalog.ListDatacenters", everywhere)))
        self.server.register("n2")
        self.assertEqual(self.called, [])

    def test_expired(self) -> None:
        """
        When a watched entry has not been read for 21 minutes, its watcher is called. The entry is removed after as long
        again.
        """
        self.keep()
        self.watch((HEALTH, self.kept))
        self.server.clock.pump([60.0] * 21)
        self.assertEqual((self.called, len(self.server.cache)), (["x"], 1))
        self.server.clock.pump([60.0] * 21)
        self.assertEqual(len(self.server.cache), 0)

    def test_refusal(self) -> None:
        """When a watched entry begins to fail, the callback is called."""
        self.keep()
        self.watch((HEALTH, self.kept))
        self.server.counting.error = InvalidRequest("gone")
        self.server.register("n2")
        self.server.turn()
        self.assertEqual(self.called, ["x"])
