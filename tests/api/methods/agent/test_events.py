"""User events at the door, and among members of a pool."""

from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.gossiping import Gossiping
from tests.api.methods.serving import Served
from txconsul.api.methods.agent import events as event
from txconsul.api.methods.agent.events import event_index
from txconsul.errors import InvalidRequest, NoKnownServers, NoLeader, NoPathToDatacenter, Unavailable
from txconsul.leader.new_leader_event import NewLeaderEvent
from txconsul.records.catalog.services import NodeService
from txconsul.records.event import EventFireRequest, EventListRequest, FireRequest, UserEvent
from txconsul.records.query import QueryOptions

SECOND = 1_000_000_000


def fire(name: str, payload: bytes = b"", **filters: str) -> FireRequest:
    """A request."""
    return FireRequest(event=UserEvent(name=name, payload=payload or None, **filters))


class FiringTests(SynchronousTestCase):
    """Three servers in one pool."""

    def setUp(self) -> None:
        self.pool = Gossiping("abc")

    def test_everybodyHears(self) -> None:
        """
        An event that one server fires is held by all three, including the sender, with its ID, its payload and a
        Lamport time.
        """
        fired = self.pool["a"].call("Event.Fire", fire("deploy", b"v1"))
        self.assertEqual(
            (fired.name, fired.payload, fired.version, fired.l_time, len(fired.id)), ("deploy", b"v1", 1, 0, 36)
        )
        self.pool.clock.advance(2)
        for name in "abc":
            (held,) = self.pool[name].events.recent()
            self.assertEqual((held.id, held.name, held.payload), (fired.id, "deploy", b"v1"))
            self.assertGreater(held.l_time, 0)

    def test_onlyWhoIsMeant(self) -> None:
        """Filters select nodes, services and tags. The sender of an event need not match."""
        self.pool["b"].services["web-1"] = NodeService(id="web-1", tags=("blue",))
        self.pool["c"].services["web-2"] = NodeService(id="web-2", tags=("green",))
        call = self.pool["a"].call
        call("Event.Fire", fire("nodes", node_filter="[ac]"))
        call("Event.Fire", fire("web", service_filter="^web-"))
        call("Event.Fire", fire("blue", service_filter="^web-", tag_filter="blue"))
        self.pool.clock.advance(2)
        self.assertEqual(
            [sorted(self.pool[name].names()) for name in "abc"], [["nodes"], ["blue", "web"], ["nodes", "web"]]
        )

    def test_refused(self) -> None:
        """An invalid event is refused with Consul's message, and is not sent."""
        call = self.pool["a"].call
        for request, said in (
            (fire(""), "User event missing name"),
            (fire("x", tag_filter="a"), "Cannot provide tag filter without service filter"),
            (fire("x", node_filter="["), "Invalid node filter: error parsing regexp: missing closing ]: `[`"),
            (fire("x", service_filter="("), "Invalid service filter: error parsing regexp: missing closing ): `(`"),
            (
                fire("x", service_filter="a", tag_filter="*"),
                "Invalid tag filter: error parsing regexp: missing argument to repetition operator: `*`",
            ),
            (
                fire("x", b"x" * 2000),
                "error broadcasting event: user event exceeds configured limit of 512 bytes before encoding",
            ),
            (
                fire("x", b"x" * 430),
                "error broadcasting event: encoded user event exceeds configured limit of 512 bytes after encoding",
            ),
        ):
            error = self.assertRaises(InvalidRequest, call, "Event.Fire", request)
            self.assertEqual(str(error), said)
        self.pool.clock.advance(2)
        self.assertEqual(self.pool["a"].names(), [])

    def test_elsewhere(self) -> None:
        """Firing an event for an unknown datacenter raises C{NoPathToDatacenter}."""
        request = FireRequest(to="mars", event=UserEvent(name="x"))
        self.assertRaises(NoPathToDatacenter, self.pool["a"].call, "Event.Fire", request)

    def test_noServers(self) -> None:
        """
        While no server is known, an agent without ACLs spreads an event itself. An event for another datacenter, or
        with ACLs enabled, fails with C{NoKnownServers}.
        """
        server = self.pool["a"].context

        def ask(method: str, request: Any, context: Any) -> Any:
            raise NoKnownServers()

        self.patch(server, "ask", ask)
        self.pool["a"].call("Event.Fire", fire("deploy"))
        self.pool.clock.advance(2)
        self.assertEqual([self.pool[name].names() for name in "abc"], [["deploy"]] * 3)
        elsewhere = FireRequest(to="mars", event=UserEvent(name="x"))
        self.assertRaises(NoKnownServers, self.pool["a"].call, "Event.Fire", elsewhere)
        self.patch(server, "token_resolver", object())
        self.assertRaises(NoKnownServers, event.fire, server, fire("x"), None)

    def test_withoutAgent(self) -> None:
        """A server without an agent refuses events."""
        served = Served()
        self.assertRaises(Unavailable, served.call, "Event.Fire", fire("x"))
        self.assertRaises(Unavailable, served.call, "Event.List", EventListRequest())
        self.assertRaises(Unavailable, served.call, "Internal.EventFire", EventFireRequest(name="x"))

    def test_neverLed(self) -> None:
        """A server that never had a leader sends no event, because it cannot check the permission."""
        served = Served(is_leader=False)
        options = QueryOptions(allow_stale=True)
        answer = served.call("Internal.EventFire", EventFireRequest(name="x", options=options))
        served.clock.advance(served.context.hold_timeout)
        self.failureResultOf(answer, NoLeader)

    def test_newLeader(self) -> None:
        """A server that becomes the leader notifies all agents, once each time."""
        announcing = NewLeaderEvent(self.pool["b"].context)
        for count in (1, 2):
            announcing.startService()
            self.pool.clock.advance(2)
            self.assertEqual([self.pool[name].new_leaders for name in "abc"], [count] * 3)
            announcing.stopService()


class ListingTests(SynchronousTestCase):
    """The event list of one server."""

    def setUp(self) -> None:
        self.pool = Gossiping("a")
        self.member = self.pool["a"]

    def fire(self, name: str = "x") -> UserEvent:
        """An event, as it is held."""
        self.member.call("Event.Fire", fire(name))
        self.pool.clock.advance(0.1)
        return self.member.events.recent()[-1]

    def list(self, index: int = 0, wait: float = 0.0, name: str = "") -> Any:
        """Ask."""
        options = QueryOptions(min_query_index=index, max_query_time=int(wait * SECOND))
        return self.member.call("Event.List", EventListRequest(name=name, options=options))

    def test_index(self) -> None:
        """The index is computed from the last event's ID. Without events it is 1."""
        self.assertEqual((self.list().index, self.list().value), (1, []))
        first, second = self.fire("first"), self.fire("second")
        self.assertEqual((self.list().index, self.list().value), (event_index(second.id), [first, second]))
        self.assertEqual(self.list(name="first").index, event_index(first.id))
        self.assertEqual(self.list(name="none").index, 1)

    def test_waiting(self) -> None:
        """
        A request for the event list waits only if it has the current index. A new event ends the wait, unless the
        request asks for another name: that request waits until its time is up.
        """
        first = event_index(self.fire("first").id)
        self.assertEqual(self.list(index=first + 1).index, first)
        waiting = self.list(index=first, wait=10)
        other = self.list(index=first, wait=10, name="first")
        second = self.fire("second")
        self.assertEqual(self.successResultOf(waiting).index, event_index(second.id))
        self.assertNoResult(other)
        self.pool.clock.advance(10)
        self.assertEqual(self.successResultOf(other).index, first)

    def test_longest(self) -> None:
        """A request for the event list waits ten minutes if its wait time is zero, negative or longer than that."""
        for wait in (0.0, 3600.0, -1.0):
            waiting = self.list(index=1, wait=wait)
            self.pool.clock.advance(599)
            self.assertNoResult(waiting)
            self.pool.clock.advance(1)
            self.assertEqual(self.successResultOf(waiting).value, [])

    def test_ends(self) -> None:
        """
        A cancelled request for the event list is no longer kept as waiting. When the agent stops, waiting and new
        requests are answered at once.
        """
        gone: Deferred[Any] = self.list(index=1)
        waiting = self.list(index=1)
        gone.cancel()
        self.failureResultOf(gone, CancelledError)
        self.assertEqual(len(self.member.events._waiting), 1)
        self.member.context.closing = True
        self.member.events.wake()
        self.assertEqual(self.successResultOf(waiting).index, 1)
        self.assertEqual(self.member.events._waiting, {})
        self.assertEqual(self.list(index=1).index, 1)
