"""Subscriptions to the health of services: all subscribers get all changes, with one shared watch."""

import contextlib
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from google.protobuf.json_format import MessageToDict
from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, vectors
from tests.api.rpc.subscribed_store import SubscribedStore
from tests.rpc.grpc_client import Client, framed
from txconsul.api.rpc import service_versions, subscribe_events
from txconsul.api.rpc.health_subscriptions import CHECK_SECONDS, LEADERLESS_SECONDS, HealthSubscriptions, Reset
from txconsul.api.rpc.subscribe_events import MESSAGES, decode_request, encode_update, update_event
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.door_context import AgentStatus
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import NoLeader, PermissionDenied
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    NodeService,
    ServiceAddress,
    ServicePort,
    Upstream,
    Weights,
)
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.health import HealthCheck, HealthCheckDefinition

PATH = "/subscribe.StateChangeSubscription/Subscribe"


def instance(node: str, port: int = 80) -> CheckServiceNode:
    """Return an instance of a service."""
    return CheckServiceNode(node=Node(node=node), service=NodeService(id="web", service="web", port=port))


def summary(event: bytes) -> Any:
    """Return a short form of an event: an instance (C{a:80}), a removed one (C{-a}), or its name; several in a list."""
    shown = MessageToDict(MESSAGES["Event"].FromString(event))
    if "EventBatch" in shown:
        return [_short(one) for one in shown["EventBatch"]["Events"]]
    return _short(shown)


def _short(event: dict[str, Any]) -> Any:
    update = event.pop("ServiceHealth", None)
    if update is None:
        index = event.pop("Index", None)
        return (*event, int(index)) if index else (*event,)
    node = update["CheckServiceNode"]["Node"]["Node"]
    return f"-{node}" if update.get("Op") else f"{node}:{update['CheckServiceNode']['Service']['Port']}"


class Door:
    """Replaces another datacenter: queries wait until the test answers them."""

    def __init__(self) -> None:
        self.waiting: list[Deferred[ReadResponse]] = []
        self.cancelled = 0
        self.asked: list[Any] = []

    def call(self, method: str, request: Any, context: Any) -> Any:
        """See L{txconsul.interfaces.ICaller}."""
        assert method == "Health.ServiceNodes", method
        self.asked.append(request)
        self.waiting.append(Deferred(self._cancel))
        return self.waiting[-1]

    def check(self, method: str, context: object) -> None:
        """There are no limits."""

    def watch(self, calls: object, callback: object) -> None:
        """Permissions do not change."""

    def _cancel(self, _: object) -> None:
        self.cancelled += 1


class SubscribingTests(SynchronousTestCase):
    """Clients of one server."""

    def setUp(self) -> None:
        """Create two instances."""
        self.door = Door()
        self.store = SubscribedStore(5, instance("a"), instance("b"))
        self.clock = Clock()
        self.server: Any = SimpleNamespace(
            clock=self.clock,
            status=AgentStatus("dc1", True, True, True, True),
            authorizer=lambda token: ALLOW_ALL,
            hold_timeout=7.0,
            closing=False,
            store=self.store,
        )
        self.subscribing = HealthSubscriptions(self.door, self.server)
        self.client = Client(self.subscribing.methods)

    def subscribe(self, **more: Any) -> int:
        """Subscribe to the service, and return the stream's number."""
        fields = {"Topic": 1, "NamedSubject": {"Key": "web"}, **more}
        request: Any = MESSAGES["SubscribeRequest"]
        number = self.client.ask(PATH, framed(request(**fields).SerializeToString()))
        self.clock.advance(0)
        return number

    def news(self, number: int) -> list[Any]:
        """Return the new events of a stream."""
        for _ in range(2):  # the next change follows when the client has taken the last one
            self.clock.advance(0)
            self.client.exchange()
        return [summary(one) for one in self.client.messages(number)]

    def test_changes(self) -> None:
        """First all instances are sent, then new, changed and removed ones."""
        number = self.subscribe()
        self.assertEqual(self.news(number), ["a:80", "b:80", ("EndOfSnapshot", 5)])
        self.store.change(6, instance("a"), instance("b"), instance("c"))
        self.assertEqual(self.news(number), ["c:80"])
        self.store.change(7, instance("a", 81), instance("c"))
        self.assertEqual(self.news(number), [["-b", "a:81"]])
        self.store.change(8, instance("a", 81), instance("c"))
        self.assertEqual(self.news(number), [])

    def test_notInProtobuf(self) -> None:
        """A value that protobuf cannot represent ends only the subscriptions that need protobuf."""
        self.subscribe()
        self.subscribe(Digest=0, Packed=True)
        self.patch(subscribe_events, "_encode", Mock(side_effect=ValueError))
        self.store.change(6, instance("a", 81))
        self.clock.advance(0)
        (service,) = self.subscribing.services.values()
        self.assertEqual([subscriber.digest for subscriber in service._subscribers], [0])

    @given(st.lists(st.dictionaries(st.integers(0, 11), st.integers(1, 2), max_size=3), max_size=8))
    def test_anyChanges(self, steps: list[dict[int, int]]) -> None:
        """
        After each random change of a service's instances, a subscriber that applies its events has exactly the current
        instances. In a step, 1 changes a node's port, and 2 removes or adds the node.
        """
        self.setUp()
        self.patch(service_versions, "STEP_ROWS", 2)
        ports = dict.fromkeys(range(8), 80)
        known: dict[str, str] = {}
        for index, step in enumerate([{}, *steps], 6):
            for node, action in step.items():
                if action == 1 or ports.pop(node, None) is None:
                    ports[node] = index
            self.store.change(index, *(instance(f"n{node}", ports[node]) for node in sorted(ports)))
            if index == 6:
                number = self.subscribe()
            for message in self.news(number):
                for event in message if isinstance(message, list) else [message]:
                    if isinstance(event, str) and event.startswith("-"):
                        del known[event[1:]]
                    elif isinstance(event, str):
                        known.update([event.split(":")])
            self.assertEqual(known, {f"n{node}": str(port) for node, port in ports.items()})

    def test_listedTwice(self) -> None:
        """Exactly the missing instances are removed, although a proxy with the name of a gateway is listed twice."""
        self.patch(service_versions, "STEP_ROWS", 1)
        for before, after in (("abb", "bb"), ("ab", "bb"), ("abb", "ab"), ("aba", "a")):
            version = service_versions.Version()
            for index, nodes in enumerate((before, after), 1):
                version = finish(version.with_instances(index, [*map(instance, nodes)], False))
            self.assertEqual({node for node, _ in version.rows}, {*after})

    def test_shared(self) -> None:
        """All subscribers of a service share one watch, which ends with the last of them."""
        numbers = [self.subscribe() for _ in range(5)]
        self.assertEqual((self.store.catalog.check_service_nodes.call_count, len(self.subscribing)), (1, 1))
        self.store.change(6, instance("a"))
        for number in numbers:
            self.assertEqual(self.news(number)[-1], "-b")
            self.client.reset(number)
        self.assertEqual((bool(self.store.watches), len(self.subscribing)), (False, 0))

    @slow
    def test_slowReader(self) -> None:
        """
        A subscriber that reads slowly gets its whole snapshot, and then a single batch with the net result of the
        changes that it missed.
        """
        self.client.taking = False
        self.store.change(6, *(instance(f"n{number}") for number in range(2000)))
        number = self.subscribe()
        self.store.change(7, instance("x"))
        self.store.change(8, instance("x"), instance("y"))
        self.client.taking = True
        self.client.take(number, 65_535)
        news = self.news(number)
        end = news.index(("EndOfSnapshot", 6))
        self.assertEqual(end, 2000)
        (change,) = news[end + 1 :]
        self.assertEqual(change[-2:], ["x:80", "y:80"])
        self.assertEqual(len(change), 2002)

    def test_resuming(self) -> None:
        """A client with the current index only gets changes; one with another index gets a new snapshot."""
        first = self.subscribe()
        current, outdated = self.subscribe(Index=5), self.subscribe(Index=3)
        self.assertEqual(self.news(first)[-1], ("EndOfSnapshot", 5))
        self.assertEqual(self.news(current), [])
        self.assertEqual(self.news(outdated), [("NewSnapshotToFollow",), "a:80", "b:80", ("EndOfSnapshot", 5)])
        self.store.change(6, instance("a"))
        self.assertEqual(self.news(current), ["-b"])

    def test_replaced(self) -> None:
        """
        If the store's index goes back, as after a restore, subscriptions end with a reset error, and a new one gets the
        restored instances.
        """
        number = self.subscribe()
        self.store.change(2, instance("z"))
        self.news(number)
        headers = self.client.ended[number]
        self.assertEqual((headers["grpc-status"], headers["grpc-message"]), ("10", Reset.text))
        self.assertEqual(self.news(self.subscribe()), ["z:80", ("EndOfSnapshot", 2)])

    def test_refusedLater(self) -> None:
        """When its token is deleted, a Consul agent is told to forget the instances, and only then refused."""

        def refuse(token: str) -> None:
            raise PermissionDenied()

        first = self.subscribe()
        self.news(first)
        self.server.authorizer = refuse
        self.clock.advance(CHECK_SECONDS)
        self.news(first)
        second = self.subscribe()
        self.assertEqual(self.news(second), [])
        self.assertEqual([self.client.ended[number]["grpc-status"] for number in (first, second)], ["10", "7"])

    def test_longWithoutLeader(self) -> None:
        """A server that has had no leader for long refuses our agents at once, but serves those of Consul."""
        self.server.status = self.server.status._replace(leader_known=False)
        self.subscribe()
        self.clock.advance(CHECK_SECONDS)
        self.clock.advance(LEADERLESS_SECONDS)
        ours, consuls = self.subscribe(Digest=0), self.subscribe()
        self.assertEqual((self.news(ours), self.client.ended[ours]["grpc-status"]), ([], "14"))
        self.assertIn("a:80", str(self.news(consuls)))

    def test_sharedWithConsul(self) -> None:
        """Our agents and those of Consul share the read of a local service's proxies."""
        self.subscribe(Topic=2)
        self.subscribe(Topic=2, Digest=0)
        self.store.catalog.mesh_instances.assert_called_once()

    def test_noLeader(self) -> None:
        """
        If the query behind a subscription fails with L{NoLeader}, the stream ends with gRPC status 14 (unavailable),
        and the watch is dropped.
        """
        number = self.subscribe(Datacenter="dc2")
        self.assertEqual(self.news(number), [])
        self.door.waiting.pop().errback(NoLeader())
        self.news(number)
        self.assertEqual(self.client.ended[number]["grpc-status"], "14")
        self.assertEqual(len(self.subscribing), 0)

    def test_notCaughtUp(self) -> None:
        """A server that has just started reads nothing until its state is current."""
        self.server.status = self.server.status._replace(caught_up=False)
        number = self.subscribe()
        self.clock.advance(1)
        self.assertEqual((self.news(number), self.store.catalog.mock_calls), ([], []))
        self.server.status = self.server.status._replace(caught_up=True)
        self.clock.advance(1)
        self.assertEqual(self.news(number), ["a:80", "b:80", ("EndOfSnapshot", 5)])

    def test_notEncodable(self) -> None:
        """An instance that protobuf cannot represent ends the subscription, so that the client does not miss it."""
        number = self.subscribe()
        self.store.change(6, instance("\udcff"))
        self.news(number)
        self.assertEqual((self.client.ended[number]["grpc-status"], len(self.subscribing)), ("13", 0))

    def test_largeChange(self) -> None:
        """A change that is too large for one message is split."""
        self.patch(subscribe_events, "BATCH_BYTES_MAX", 200)
        number = self.subscribe()
        self.news(number)
        self.store.change(6, instance("a"), *(instance(f"n{count}") for count in range(20)))
        messages = self.news(number)
        self.assertGreater(len(messages), 3)
        flat = [one for message in messages for one in (message if isinstance(message, list) else [message])]
        self.assertEqual(flat, ["-b", *(f"n{count}:80" for count in range(20))])

    def test_whatIsAsked(self) -> None:
        """
        A mesh subscription for another datacenter queries the proxies there, and a request in the older format with
        C{Key} reads that service from the local store.
        """
        self.subscribe(Topic=2, Datacenter="dc2")
        request: Any = MESSAGES["SubscribeRequest"]
        self.client.ask(PATH, framed(request(Topic=1, Key="old").SerializeToString()))
        self.clock.advance(0)
        (mesh,) = self.door.asked
        self.assertEqual((mesh.service_name, mesh.connect, mesh.datacenter), ("web", True, "dc2"))
        self.store.catalog.check_service_nodes.assert_called_once_with("old", ())

    def test_otherDatacenter(self) -> None:
        """
        A subscription for another datacenter is fed by blocking queries, each with the previous result's index. The
        pending query is cancelled when the subscriber leaves.
        """
        number = self.subscribe(Datacenter="dc2")
        for index, expected in ((5, ["a:5", ("EndOfSnapshot", 5)]), (6, ["a:6"])):
            self.door.waiting.pop().callback(ReadResponse(index, [instance("a", index)]))
            self.assertEqual(self.news(number), expected)
        self.client.reset(number)
        self.assertEqual([request.options.min_query_index for request in self.door.asked], [0, 5, 6])
        self.assertEqual(self.door.cancelled, 1)

    def test_unavailable(self) -> None:
        """Subscriptions end if the server stops, or does not catch up in time."""
        for closing in (True, False):
            self.setUp()
            number = self.subscribe()
            self.server.closing, self.server.status = closing, self.server.status._replace(caught_up=closing)
            self.store.watches.wake_all()
            self.clock.pump([0.2] * 40)
            self.news(number)
            self.assertEqual(self.client.ended[number]["grpc-status"], "14")

    def test_refused(self) -> None:
        """Other topics, and requests without a name, are refused with a reason."""
        for fields, why in (
            ({"Topic": 3}, "topic MeshConfig is not served"),
            ({"Topic": 99}, "topic 99 is not served"),
            ({"NamedSubject": {}}, "the name of a service is missing"),
        ):
            headers = self.client.ended[self.subscribe(**fields)]
            self.assertEqual((headers["grpc-status"], headers["grpc-message"]), ("3", why))


class EventTests(SynchronousTestCase):
    """The encoding of events."""

    def test_vectors(self) -> None:
        """Every recorded message is decoded to its known content; one without a map is encoded to the same bytes."""
        for vector in vectors.load("grpc_subscribe_captured"):
            data, decoded = vectors.data(vector), vector["decoded"]
            message = MESSAGES[decoded["message"].rpartition(".")[2]].FromString(data[5:])
            self.assertEqual(MessageToDict(message), decoded["body"], vector["name"])
            self.assertEqual(len(message.SerializeToString()), len(data) - 5, vector["name"])

    def test_wholeInstance(self) -> None:
        """All fields of an instance are transmitted: maps, lists, durations, and values without a fixed type."""
        definition = HealthCheckDefinition(header={"a": ("b", "c"), "d": None}, interval=1_500_000_000, http="http://x")
        upstream = Upstream(destination_name="db", config={"limits": {"max": 3, "of": [1, None, "x"]}})
        row = CheckServiceNode(
            node=Node(node="n", meta={"rack": "1"}, create_index=3, modify_index=4),
            service=NodeService(
                tags=("a", "b"),
                weights=Weights(passing=2),
                tagged_addresses={"wan": ServiceAddress(address="1.2.3.4", port=5)},
                ports=(ServicePort(name="http", port=80, default=True), ServicePort(name="x", port=81)),
                proxy=ConnectProxyConfig(upstreams=(upstream,)),
            ),
            checks=(HealthCheck(name="c", definition=definition),),
        )
        shown = MessageToDict(MESSAGES["Event"].FromString(update_event(9, encode_update(row).update)))
        found = shown["ServiceHealth"]["CheckServiceNode"]
        self.assertEqual(found["Node"]["RaftIndex"], {"CreateIndex": "3", "ModifyIndex": "4"})
        self.assertEqual(found["Service"]["TaggedAddresses"], {"wan": {"Address": "1.2.3.4", "Port": 5}})
        self.assertEqual(found["Service"]["Weights"], {"Passing": 2})
        ports = [{"Name": "http", "Port": 80, "Default": True}, {"Name": "x", "Port": 81}]
        self.assertEqual(found["Service"]["Ports"], ports)
        (its_upstream,) = found["Service"]["Proxy"]["Upstreams"]
        self.assertEqual(its_upstream["Config"], {"limits": {"max": 3.0, "of": [1.0, None, "x"]}})
        its_definition = found["Checks"][0]["Definition"]
        self.assertEqual(its_definition["Header"], {"a": {"Value": ["b", "c"]}, "d": {}})
        self.assertEqual((its_definition["Interval"], its_definition["TTL"]), ("1.500s", "0s"))

    @given(st.binary(max_size=100))
    def test_anyRequest(self, data: bytes) -> None:
        """Any bytes are a request or refused."""
        with contextlib.suppress(BadMessage):
            decode_request(data)
