"""Views: their values are never old, they answer blocking queries only after a change, and their size is limited."""

import dataclasses
from collections.abc import Iterator
from io import BytesIO
from itertools import permutations
from random import Random
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served, evaluated
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.sized_cache import ENTRY_BYTES, Budget
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenAuthorizer
from txconsul.door.cached_reads import Views
from txconsul.door.method_registry import Read
from txconsul.door.read_responses import View
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.records.catalog.coordinates import Coordinate, Position
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.requests import ChecksInStateRequest, DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.filter import BadExpression
from txconsul.records.health import HealthCheck
from txconsul.records.query import Context, QueryOptions, QuerySource
from txconsul.state.db.watches import WOKEN_AT_ONCE
from txconsul.state.machine import StateMachine
from txconsul.system.scheduling.time_slices import TimeSlicer

NEAR = QuerySource(datacenter="dc1", node="n2")
NODES, SERVICES, STATES = ("n1", "n2", "N3"), ("web", "db"), ("passing", "warning", "critical")


def register(node: str, service: str = "", status: str = "", **more: Any) -> RegisterRequest:
    """A registration of an instance, if C{service} is given, with a check, if C{status} is given."""
    return RegisterRequest(
        datacenter="dc1",
        node=node,
        address="10.0.0.1",
        service=NodeService(id=service, service=service, port=80, **more) if service else None,
        checks=(HealthCheck(node=node, check_id=service or "node", service_id=service, status=status),)
        if status
        else None,
    )


def health(service: str = "web", **options: Any) -> ServiceSpecificRequest:
    """A question for the instances of a service."""
    return ServiceSpecificRequest(datacenter="dc1", service_name=service, options=QueryOptions(**options))


class ViewsTests(SynchronousTestCase):
    """Through the door."""

    def setUp(self) -> None:
        self.served = Served()
        self.views = self.served.door.views

    def call(self, method: str, request: Any) -> Any:
        """Ask the door."""
        return self.served.door.call(method, request, Context())

    def register(self, *args: Any, **more: Any) -> None:
        """Register something."""
        self.successResultOf(self.call("Catalog.Register", register(*args, **more)))

    def test_sharedByWhoAsksTheSame(self) -> None:
        """
        Requests share a view if they read the same, whatever their consistency is. Other filters need other views.
        """
        self.register("n1", "web", "passing")
        first = self.call("Health.ServiceNodes", health())
        again = self.call("Health.ServiceNodes", health(require_consistent=True, max_query_time=7))
        self.assertIs(first.value, again.value)
        self.assertIs(first.view, again.view)
        other = self.call("Health.ServiceNodes", health(filter='Node.Node == "n1"'))
        self.assertEqual(other.value, first.value)
        self.assertIsNot(other.view, first.view)
        self.assertEqual(len(self.views), 2)

    def test_waitersShareOneRendering(self) -> None:
        """Equal blocking queries, whatever their index, share one view, which is made after the change."""
        self.register("n1", "web", "passing")
        index = self.call("Health.ServiceNodes", health()).index
        waiting = [
            self.call("Health.ServiceNodes", health(min_query_index=index + n % 2, max_query_time=60_000_000_000 + n))
            for n in range(10)
        ]
        self.register("n1", "db", "passing")
        for one in waiting:
            self.assertNoResult(one)
        self.register("n1", "web", "critical")
        made: list[int] = []

        def render(value: Any) -> bytes:
            made.append(len(value))
            return value[0].checks[0].status.encode()  # type: ignore[no-any-return]

        for one in waiting:
            view = self.successResultOf(one).view
            self.assertEqual(view.rendering("test", render), b"critical")
        self.assertEqual(made, [1])

    def test_requestsWithMetadataAreNotKept(self) -> None:
        """Requests that filter by node metadata are answered without a view."""
        self.register("n1", "web", "passing")
        request = replace(health(), node_meta_filters={"a": "b"})
        answer = self.call("Health.ServiceNodes", request)
        self.assertEqual((answer.value, answer.view), ([], None))
        self.assertEqual(len(self.views), 0)

    @slow
    def test_neverOld(self) -> None:
        """After any change, every cached answer and its index are those of a new read."""
        rng = Random(4)
        methods = [
            (METHODS[name], request)
            for name, request in [
                *[("Health.ServiceNodes", health(name)) for name in (*SERVICES, "none")],
                *[("Catalog.ServiceNodes", health(name)) for name in (*SERVICES, "none")],
                ("Health.ServiceNodes", replace(health("WEB"), must_be_passing=True)),
                ("Health.ServiceNodes", replace(health(), service_tags=("b",))),
                ("Catalog.ListServices", DCSpecificRequest(datacenter="dc1")),
                ("Catalog.ListNodes", DCSpecificRequest(datacenter="dc1")),
                *[(f"{part}.ServiceNodes", replace(health(), connect=True)) for part in ("Health", "Catalog")],
                *[(f"{part}.ServiceNodes", replace(health(), source=NEAR)) for part in ("Health", "Catalog")],
                ("Catalog.ListNodes", DCSpecificRequest(datacenter="dc1", source=NEAR)),
                ("UI.Topology", health()),
                ("Health.ServiceChecks", health()),
                *[("Health.ChecksInState", ChecksInStateRequest(state=state)) for state in ("any", "critical")],
            ]
        ]
        for step in range(1000):
            node, service = rng.choice(NODES), rng.choice(SERVICES)
            change = rng.random()
            if change < 0.1:
                point = Position(vec=tuple([rng.random()] * 8), height=1e-5)
                self.served.store.coordinates.update(
                    self.served.consensus.last_index, [Coordinate(node=node, coord=point)]
                )
                self.served.store.applied()
            elif change < 0.2:
                proxy = ConnectProxyConfig(destination_service_name=service)
                self.register(node, "proxy", rng.choice((*STATES, "")), kind="connect-proxy", proxy=proxy)
            elif change < 0.6:
                tags = tuple(rng.sample("abc", rng.randrange(3)))
                self.register(node, rng.choice((service, "")), rng.choice((*STATES, "")), tags=tags)
            else:
                what = rng.choice(({}, {"service_id": service}, {"service_id": "proxy"}, {"check_id": service}))
                self.successResultOf(
                    self.call("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node=node, **what))
                )
            for endpoint, request in methods:
                assert isinstance(endpoint, Read)
                index, value, view, _ = self.views.read(endpoint, request, ALLOW_ALL)
                fresh = evaluated(endpoint, self.served.store, request)
                self.assertEqual((index, value), fresh, f"step {step}: {endpoint.name}")
                self.assertIsNotNone(view)

    def test_replacedState(self) -> None:
        """Restoring a snapshot drops all cached views, and the next read returns the restored state."""
        self.register("n1", "web", "passing")
        self.assertEqual(len(self.call("Health.ServiceNodes", health()).value), 1)
        for _ in self.served.machine.restore(BytesIO(b"".join(StateMachine().freeze()))):
            pass
        self.assertEqual(len(self.views), 0)
        self.assertEqual(self.call("Health.ServiceNodes", health()).value, [])


def token(*rules: str) -> TokenAuthorizer:
    """A token with rules of its own."""
    return TokenAuthorizer("a", PolicyAuthorizer((read_rules(" ".join(rules)),), default=False), secret="s")


def rule(resource: str, name: str, policy: str = "read") -> str:
    """One rule of a policy."""
    return f'{resource} "{name}" {{ policy = "{policy}" }}'


class SharingTests(SynchronousTestCase):
    """Tokens with different rules."""

    def setUp(self) -> None:
        self.served = Served()
        self.views = self.served.door.views

    def read(self, method: str, request: Any, authorizer: Authorizer) -> Any:
        """Read through the views, and wait for the result."""
        endpoint = METHODS[method]
        assert isinstance(endpoint, Read)
        result = self.views.read(endpoint, request, authorizer)
        while isinstance(result, Deferred) and not (result.called and not result.paused):
            self.served.clock.advance(0.001)
        return self.successResultOf(result) if isinstance(result, Deferred) else result

    def test_wholeResult(self) -> None:
        """
        Four tokens that may each read the whole result share two cached views: one for those that may read the whole
        catalog, and one for the others.
        """
        for number in range(40):
            self.served.call("Catalog.Register", register(f"prod-{number}", "web", "passing"))
        tokens = [
            token(rule("node_prefix", ""), rule("service_prefix", "")),
            token(rule("node_prefix", ""), rule("service_prefix", "", "write")),
            token(rule("node_prefix", ""), rule("service", "web", "write")),
            token(rule("node_prefix", "prod-"), rule("service_prefix", "w"), rule("service", "db", "deny")),
        ]
        views = {id(self.read("Health.ServiceNodes", health(), authorizer)[2]) for authorizer in tokens}
        self.assertEqual((len(views), len(self.views)), (2, 2))

    def test_notCached(self) -> None:
        """
        C{UI.Nodes} gets a cached view only for a token with limited permissions, and never with a filter by node
        metadata.
        """
        self.served.call("Catalog.Register", register("n1", "web"))
        limited, plain = token(rule("node", "n1")), DCSpecificRequest()
        for request, authorizer, count in (
            (replace(plain, node_meta_filters={"a": "b"}), limited, 0),
            (plain, ALLOW_ALL, 0),
            (plain, limited, 1),
        ):
            self.read("UI.Nodes", request, authorizer)
            self.assertEqual(len(self.views), count)

    def test_longNotCached(self) -> None:
        """A long uncached read returns only the rows that the token may read, and reports that others were hidden."""
        for number in range(250):
            self.served.call("Catalog.Register", replace(register(f"n{number}"), node_meta={"a": "b"}))
        self.views._slices = TimeSlicer(self.served.clock, 0)
        request = DCSpecificRequest(node_meta_filters={"a": "b"})
        _, rows, view, hidden = self.read("Catalog.ListNodes", request, token(rule("node", "n1")))
        self.assertEqual((len(rows), view, hidden), (1, None, True))

    def test_otherViewsStay(self) -> None:
        """A write drops only the views that it changes."""
        for service in ("web", "db"):
            self.served.call("Catalog.Register", register(service, service))
            self.read("Health.ServiceNodes", health(service), ALLOW_ALL)
        self.served.call("Catalog.Register", register("db", "db", "critical"))
        self.assertEqual(len(self.views), 1)

    def test_otherViewsStayAmongMany(self) -> None:
        """Views that a write does not change stay, also if the write drops its views in several steps."""
        other = self.read("Health.ServiceNodes", health("db"), ALLOW_ALL)[2]
        for number in range(3 * WOKEN_AT_ONCE):
            self.read("Health.ServiceNodes", replace(health(), service_tags=(str(number),)), ALLOW_ALL)
        self.served.store.tables.note(("service", "web"))
        self.served.store.applied()
        self.assertEqual(len(self.views), 1)
        self.assertIs(self.read("Health.ServiceNodes", health("db"), ALLOW_ALL)[2], other)

    def test_readOnce(self) -> None:
        """
        A token that may read only some rows gets and reuses a view of its own. A token with more permissions gets all
        rows.
        """
        for node in ("n1", "n2"):
            self.served.call("Catalog.Register", register(node, "web", "passing"))
        limited = token(rule("node", "n1"), rule("service", "web"))
        _, rows, view, hidden = self.read("Health.ServiceNodes", health(), limited)
        self.assertEqual((len(rows), hidden, len(self.views)), (1, True, 1))
        self.assertIs(self.read("Health.ServiceNodes", health(), limited)[2], view)
        _, rows, _, hidden = self.read(
            "Health.ServiceNodes", health(), token(rule("node_prefix", "n"), rule("service", "web"))
        )
        self.assertEqual((len(rows), hidden), (2, False))

    def test_waitingTokens(self) -> None:
        """
        Tokens that ask during the same long read each get exactly their readable rows, whether their denied node is the
        first, the last or none.
        """
        names = [f"n{number:03}" for number in range(250)]
        for node in names:
            self.served.call("Catalog.Register", register(node))
        self.views._slices = TimeSlicer(self.served.clock, 0)
        endpoint, request = METHODS["Catalog.ListNodes"], DCSpecificRequest(datacenter="dc1")
        for order in permutations(("n000", "n249", "none")):
            self.views.invalidate(None)
            tokens = [token(rule("node_prefix", ""), rule("node", denied, "deny")) for denied in order]
            results = [self.views.read(endpoint, request, authorizer) for authorizer in tokens]
            self.served.clock.pump([0.001] * 50)
            for denied, result in zip(order, results, strict=True):
                _, rows, _, hidden = self.successResultOf(result)
                self.assertEqual([row.node for row in rows], [name for name in names if name != denied])
                self.assertEqual(hidden, denied in names)

    @slow
    def test_sameAsUncached(self) -> None:
        """
        For random tokens, a cached read gives the same rows and "hidden" flag as an uncached read with that token.
        """
        rng = Random(7)
        nodes, services = [f"n{number}" for number in range(45)], ("web", "Web", "db")
        rules = [
            *[rule("node_prefix", "")] * 4,
            *[rule("service_prefix", "")] * 2,
            *[rule("node", name, "deny") for name in ("n1", "n44")],
            *[rule("node_prefix", name) for name in ("n", "n1")],
            *[rule("service", name, policy) for name in (*services, "proxy") for policy in ("read", "deny")],
        ]
        tokens = [token(*rng.sample(rules, rng.randrange(1, 6))) for _ in range(25)]
        everything = DCSpecificRequest(datacenter="dc1")
        reads = [
            *[("Health.ServiceNodes", replace(health(name), must_be_passing=True)) for name in ("web", "db")],
            ("Catalog.ServiceNodes", health()),
            ("Catalog.ServiceNodes", replace(health(), connect=True)),
            ("Catalog.ListServices", everything),
            ("Catalog.ListNodes", everything),
            ("Health.ChecksInState", ChecksInStateRequest(datacenter="dc1", state="any")),
        ]
        proxy = ConnectProxyConfig(destination_service_name="web")
        self.served.call("Catalog.Register", register("n0", "proxy", kind="connect-proxy", proxy=proxy))
        for step in range(8):
            self.views._slices = TimeSlicer(self.served.clock, step % 2)
            for node in rng.sample(nodes, 15):
                self.served.call("Catalog.Register", register(node, rng.choice(services), rng.choice(STATES)))
            for authorizer in rng.sample(tokens, len(tokens)):
                for method, request in reads:
                    endpoint, own = METHODS[method], authorizer.for_response()
                    assert isinstance(endpoint, Read)
                    _, expected = evaluated(endpoint, self.served.store, request, own)
                    _, value, _, hidden = self.read(method, request, authorizer)
                    self.assertEqual((value, hidden), (expected, own.hidden), method)

    def test_filterAfterPermissions(self) -> None:
        """A filtered read by a token that may not read the service caches only an empty result."""
        self.served.call("Catalog.Register", register("n1", "web"))
        self.read("Health.ServiceNodes", health(filter='Service.Service == "web"'), token(rule("service", "db")))
        self.assertEqual([view.value for view in self.views._views.values()], [[]])

    def test_errorNeedsPermission(self) -> None:
        """
        For a request with an invalid filter, a token without permission gets L{PermissionDenied}, and one with it the
        filter's error.
        """
        request = replace(health(filter="not valid ("), connect=True)
        self.assertRaises(PermissionDenied, self.read, "Health.ServiceNodes", request, token(rule("service", "db")))
        self.assertRaises(BadExpression, self.read, "Health.ServiceNodes", request, token(rule("service", "web")))

    def test_lateErrorNeedsPermission(self) -> None:
        """If a shared read fails in a later slice, each token that has waited for it gets its own error."""

        def fail_late(store: object, request: object, authorizer: Authorizer) -> Iterator[None]:
            yield
            authorizer.require("read", "node", "n1")
            raise InvalidRequest("n1 is invalid")

        self.served.call("Catalog.Register", register("n1"))
        self.views._slices = TimeSlicer(self.served.clock, 0)
        endpoint = dataclasses.replace(METHODS["Catalog.ListNodes"], function=fail_late)
        allowed, denied = (
            self.views.read(endpoint, DCSpecificRequest(), token(rule("node", name))) for name in ("n1", "n2")
        )
        self.served.clock.advance(0)
        self.failureResultOf(allowed, InvalidRequest)
        self.failureResultOf(denied, PermissionDenied)


class BoundsTests(SynchronousTestCase):
    """The size of the cache is limited."""

    def setUp(self) -> None:
        self.served = Served()
        self.endpoint = METHODS["Health.ServiceNodes"]

    def read(self, views: Views, name: str) -> View:
        """A view."""
        assert isinstance(self.endpoint, Read)
        view = views.read(self.endpoint, health(name), ALLOW_ALL)[2]
        assert view is not None
        return view

    def empty_view_bytes(self, name: str) -> int:
        """The size of a view without rows and renderings."""
        return self.read(Views(self.served.store, self.served.context.slices, Budget()), name).size + ENTRY_BYTES

    def test_longRequest(self) -> None:
        """
        The size of a cached view includes its request, so a service name of 100,000 characters counts against the
        budget.
        """
        self.assertGreater(self.empty_view_bytes("a" * 100_000), 100_000)
        self.assertGreater(self.empty_view_bytes("\udcff" * 100_000), 100_000)

    @slow
    def test_manyDropped(self) -> None:
        """A write that changes thousands of views drops all at once, and they are freed in steps."""
        views, store = self.served.door.views, self.served.store
        assert isinstance(self.endpoint, Read)
        other = self.read(views, "other")
        for number in range(2500):
            views.read(self.endpoint, replace(health(), service_tags=(str(number),)), ALLOW_ALL)
        store.tables.note(("service", "web"))
        store.applied()
        self.assertFalse(other.generation.is_current)
        other.rendering("json", lambda value: b"x")
        self.assertEqual((len(views), views._views.size), (0, 0))
        (freeing,) = store.take_leftovers()
        self.assertGreater(len([*freeing]), 2)

    def test_number(self) -> None:
        """With a budget for three views, reading five drops the oldest two and their watches."""
        views = Views(self.served.store, self.served.context.slices, Budget(3 * self.empty_view_bytes("s0")))
        kept = [self.read(views, f"s{n}") for n in range(5)]
        self.assertEqual((len(views), len(views._watches)), (3, 3))
        self.assertIs(self.read(views, "s4"), kept[4])
        self.assertIsNot(self.read(views, "s0"), kept[0])

    def test_bytes(self) -> None:
        """
        Encoded responses count in the cache's size and can evict views. Encoding a view that was evicted adds nothing.
        """
        empty = self.empty_view_bytes("a")
        views = Views(self.served.store, self.served.context.slices, Budget(2 * empty + 100))
        first, second = self.read(views, "a"), self.read(views, "b")
        self.assertEqual(first.rendering(1, lambda value: b"x" * 60), b"x" * 60)
        self.assertEqual(views._views.size, 2 * empty + 60)
        second.rendering(1, lambda value: b"x" * 60)
        self.assertEqual((len(views), views._views.size), (1, empty + 60))
        first.rendering(2, lambda value: b"x" * 60)
        self.assertEqual((len(views), views._views.size), (1, empty + 60))
        second.rendering(2, lambda value: b"x" * (empty + 60))
        self.assertEqual((len(views), views._views.size, len(views._watches)), (0, 0, 0))

    def test_pieces(self) -> None:
        """
        Two readers of a long response share its encoded pieces. Each piece is made once, when first read, and counts in
        the cache's size from then on.
        """
        view, made = self.read(self.served.door.views, "a"), []

        def render(value: Any) -> Iterator[bytes]:
            for number in range(5):
                made.append(number)
                yield b"%d" % number

        first, second = (iter(view.rendering("long", render)) for _ in range(2))
        self.assertEqual([next(first), next(first), next(second)], [b"0", b"1", b"0"])
        self.assertEqual((made, self.served.door.views._views.size), ([0, 1], self.empty_view_bytes("a") + 2))
        self.assertEqual((b"".join(second), b"".join(first)), (b"1234", b"234"))
        self.assertEqual(made, [0, 1, 2, 3, 4])

    def test_tooManyPieces(self) -> None:
        """
        If the limit of cached pieces is reached, the rest is rendered for each reader, and nothing is left behind.
        """
        budget = self.served.context.budget
        budget.sending_bytes = before = budget.bytes_max - 2
        view = self.read(self.served.door.views, "a")
        first, second = (iter(view.rendering("long", lambda value: iter([b"a", b"b", b"c", b"d"]))) for _ in range(2))
        self.assertEqual((b"".join(first), b"".join(second)), (b"abcd", b"abcd"))
        self.assertEqual(budget.sending_bytes, before + 2)
        del first, second, view
        self.register_again()
        self.assertEqual(budget.sending_bytes, before)

    def test_madeAgainInSteps(self) -> None:
        """
        If the cached pieces are dropped while a reader is halfway, the response is encoded again one piece per step,
        and the pieces that were already sent are skipped.
        """
        made: list[int] = []

        def render(value: Any) -> Iterator[bytes]:
            for number in range(4):
                made.append(number)
                yield b"%d" % number

        reading = iter(self.read(self.served.door.views, "a").rendering("long", render))
        self.assertEqual([next(reading), next(reading)], [b"0", b"1"])
        self.served.context.budget.change(0)
        made.clear()
        for count in range(1, 5):
            self.assertEqual((next(reading), len(made)), ((b"", b"", b"2", b"3")[count - 1], count))
        self.assertEqual([*reading], [])

    def register_again(self) -> None:
        """Have all views dropped."""
        for steps in self.served.door.views.invalidate(None):
            for _ in steps:
                pass


@slow
class SlicesTests(SynchronousTestCase):
    """Long reads."""

    def setUp(self) -> None:
        self.served = Served()
        self.served.context.slices = self.served.door.views._slices = TimeSlicer(self.served.clock, 0.0, 0.001)
        for number in range(350):
            request = register("n1", "web")
            assert request.service is not None
            request = replace(request, service=replace(request.service, id=str(number)))
            self.successResultOf(self.served.call("Catalog.Register", request))

    def turns(self, answer: Any) -> int:
        """The number of reactor turns until an answer."""
        count = 0
        while not answer.called:
            self.served.clock.advance(0.001)
            count += 1
        return count

    def test_oneWork(self) -> None:
        """Equal requests wait for one computation, which is done in slices."""
        first, second = (self.served.call("Health.ServiceNodes", health()) for _ in range(2))
        self.assertGreater(self.turns(first), 2)
        one, other = self.successResultOf(first), self.successResultOf(second)
        self.assertEqual(len(one.value), 350)
        self.assertIs(one.view, other.view)
        self.assertIs(self.served.call("Health.ServiceNodes", health()).view, one.view)

    def test_changedMeanwhile(self) -> None:
        """A request after a change sees it, even while an answer from before is still computed."""
        first = self.served.call("Health.ServiceNodes", health())
        self.successResultOf(self.served.call("Catalog.Register", register("n1", "web", "critical")))
        second = self.served.call("Health.ServiceNodes", health())
        self.turns(second)
        self.assertEqual(len(self.successResultOf(second).value), 351)
        self.turns(first)
        self.assertIn(len(self.successResultOf(first).value), (350, 351))

    def test_blocking(self) -> None:
        """Blocking queries are answered after a change, also in slices. A cancelled one leaves nothing behind."""
        answer = self.served.call("Health.ServiceNodes", health())
        self.turns(answer)
        index = self.successResultOf(answer).index
        waiting, gone = (self.served.call("Health.ServiceNodes", health(min_query_index=index)) for _ in range(2))
        self.successResultOf(self.served.call("Catalog.Register", replace(register("n1"), address="10.0.0.2")))
        self.assertNoResult(waiting)
        gone.cancel()
        self.failureResultOf(gone)
        self.turns(waiting)
        self.assertEqual(len(self.successResultOf(waiting).value), 350)
        self.assertEqual((self.served.context.blocking, self.served.clock.getDelayedCalls()), (0, []))

    @slow
    def test_touchedAtAnyMoment(self) -> None:
        """A blocking query is answered with a change, at whichever step of its own long read that change happens."""
        for turns in range(12):
            answer = self.served.call("Health.ServiceNodes", health())
            self.turns(answer) if isinstance(answer, Deferred) else None
            index = (self.successResultOf(answer) if isinstance(answer, Deferred) else answer).index
            filtered = health(min_query_index=index, filter=f"Service.Port != {turns}")
            waiting = self.served.call("Health.ServiceNodes", filtered)
            for _ in range(turns):
                self.served.clock.advance(0.001)
            self.assertNoResult(waiting)
            self.successResultOf(self.served.call("Catalog.Register", register("n1", f"web{turns}", "passing")))
            changed = replace(register("n1", "web"), check=None)
            assert changed.service is not None
            changed = replace(changed, service=replace(changed.service, id="0", port=1000 + turns))
            self.successResultOf(self.served.call("Catalog.Register", changed))
            self.turns(waiting)
            found = self.successResultOf(waiting)
            self.assertGreater(found.index, index)
            self.assertIn(1000 + turns, {one.service.port for one in found.value})
