"""A subscriber gets only the instances that its token may read now."""

from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.acl.permitted import permitted
from tests.api.rpc.subscribed_store import SubscribedStore
from tests.rpc.grpc_client import Client, framed
from txconsul.api.rpc.health_subscriptions import CHECK_SECONDS, REFUSED_SECONDS, HealthSubscriptions
from txconsul.api.rpc.subscribe_events import MESSAGES
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.door_context import AgentStatus
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import PermissionDenied, RetryElsewhere
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService

PATH = "/subscribe.StateChangeSubscription/Subscribe"
HEALTH, MESH = 1, 2
INSTANCES = tuple(
    CheckServiceNode(node=Node(node=node), service=NodeService(id=name, service=name))
    for node, name in (("first", "web"), ("second", "proxy"))
)


class PermissionTests(SynchronousTestCase):
    """
    A subscriber of C{web}, whose instances have other nodes and names.

    @ivar token: its authorizer.
    """

    def subscribe(self, token, topic=HEALTH, responses=(), refusal=None, **fields):
        self.token, self.clock = token, Clock()
        server = SimpleNamespace(
            clock=self.clock,
            status=AgentStatus("dc1", True, True, True, True),
            authorizer=lambda secret: self.token,
            hold_timeout=7.0,
            closing=False,
            store=SubscribedStore(5, *INSTANCES),
        )
        door = Mock(call=Mock(side_effect=[*responses, Deferred()]), check=Mock(side_effect=refusal))
        self.client = Client(HealthSubscriptions(door, server).methods)
        request = MESSAGES["SubscribeRequest"](Topic=topic, NamedSubject={"Key": "web"}, **fields)
        self.stream = self.client.ask(PATH, framed(request.SerializeToString()))

    def news(self, seconds=0):
        """Return the nodes in the new messages, removed ones after a dash, and the status if the stream has ended."""
        for step in (seconds, 0, 0):
            self.clock.advance(step)
            self.client.exchange()
        events = [MESSAGES["Event"].FromString(data) for data in self.client.messages(self.stream)]
        updates = [one.ServiceHealth for event in events for one in event.EventBatch.Events or [event]]
        nodes = ["-" * one.Op + name for one in updates if (name := one.CheckServiceNode.Node.Node)]
        return nodes, self.client.ended.get(self.stream, {}).get("grpc-status")

    def test_instances(self):
        """A subscriber gets an instance only if its token may read both the instance's node and its service name."""
        for token, nodes in (
            (ALLOW_ALL, ["first", "second"]),
            (permitted("node_prefix:read: service_prefix:read:"), ["first", "second"]),
            (permitted("node_prefix:read: service:read:web"), ["first"]),
            (permitted("node:read:second service_prefix:read:"), ["second"]),
            (permitted(), []),
        ):
            self.subscribe(token)
            self.assertEqual(self.news(), (nodes, None))

    def test_mesh(self):
        """
        A txconsul agent's subscription to the proxies of C{web} ends with status 7 (permission denied) unless its token
        may read C{web}.
        """
        for service, expected in (("web", (["first"], None)), ("proxy", ([], "7"))):
            self.subscribe(permitted(f"node_prefix:read: service:read:{service}"), MESH, Digest=0)
            self.assertEqual(self.news(), expected)

    def test_meshForConsul(self):
        """Without the service, a Consul agent gets an empty snapshot, for which its Envoys wait."""
        self.subscribe(permitted("node_prefix:read: service:read:proxy"), MESH)
        self.clock.advance(0)
        self.client.exchange()
        events = [MESSAGES["Event"].FromString(data) for data in self.client.messages(self.stream)]
        self.assertEqual([(event.Index, event.EndOfSnapshot) for event in events], [(5, True)])

    def test_meshChangedForConsul(self):
        """At a Consul agent, the proxies come and go with the permission for their service."""
        self.subscribe(permitted(), MESH)
        self.news()
        for service, nodes in (("proxy", []), ("web", ["first"]), ("proxy", ["-first"])):
            self.token = permitted(f"node_prefix:read: service:read:{service}")
            self.assertEqual(self.news(CHECK_SECONDS), (nodes, None))

    def test_otherDatacenterRefuses(self):
        """Only a Consul agent with a known token stays subscribed to proxies that another datacenter refuses."""
        for error, fields, status in (
            (PermissionDenied(), {}, None),
            (PermissionDenied(), {"Digest": 0}, "7"),
            (PermissionDenied("ACL not found"), {}, "7"),
        ):
            self.subscribe(ALLOW_ALL, MESH, [error], Datacenter="dc2", **fields)
            self.assertEqual(self.news(), ([], status))

    def test_otherDatacenterRefusesHealth(self):
        """Outside the mesh, another datacenter's refusal also ends the subscription of a Consul agent."""
        self.subscribe(ALLOW_ALL, HEALTH, [PermissionDenied()], Datacenter="dc2")
        self.assertEqual(self.news(), ([], "7"))

    def test_otherDatacenterPermitsLater(self):
        """
        If another datacenter refuses the query behind a Consul agent's subscription twice, it is repeated after
        C{REFUSED_SECONDS}, and the instances then arrive.
        """
        responses = [PermissionDenied(), PermissionDenied(), ReadResponse(5, INSTANCES)]
        self.subscribe(ALLOW_ALL, MESH, responses, Datacenter="dc2")
        self.assertEqual(self.news(), ([], None))
        self.assertEqual(self.news(REFUSED_SECONDS), (["first", "second"], None))

    def test_otherDatacenterRefusesLater(self):
        """A Consul agent is told to forget the proxies when its token loses the permission."""
        self.subscribe(ALLOW_ALL, MESH, [ReadResponse(5, INSTANCES), query := Deferred()], Datacenter="dc2")
        self.news()
        query.errback(PermissionDenied())
        self.assertEqual(self.news(), ([], "10"))

    def test_changed(self):
        """An instance is withdrawn when the token loses its permission."""
        self.subscribe(permitted("node_prefix:read: service_prefix:read:"))
        self.news()
        self.assertEqual(self.news(CHECK_SECONDS), ([], None))
        self.token = permitted("node:read:second service_prefix:read:")
        self.assertEqual(self.news(CHECK_SECONDS), (["-first"], None))

    def test_rateLimit(self):
        """A subscription that exceeds a rate limit ends without any instance."""
        self.subscribe(ALLOW_ALL, refusal=RetryElsewhere())
        self.assertEqual(self.news(), ([], "8"))
