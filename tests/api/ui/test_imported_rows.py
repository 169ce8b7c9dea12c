"""The lists of services and nodes have those that peers export."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.rpc import replies
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenAuthorizer
from txconsul.door.read_responses import ReadResponse
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.gomsgpack import pack, to_wire
from txconsul.records.command import Command
from txconsul.records.consul_rpc_bodies import ServiceDumpBody
from txconsul.records.peering import Peering, PeeringWriteRequest
from txconsul.records.query import QueryOptions
from txconsul.records.ui import NodeInfo

LISTS = ("UI.Services", "UI.Nodes")
ALL = ["", "east", "west"]


def peers(rows: Any) -> list[str]:
    """The peer of each row."""
    return [row.record.peer_name for row in rows]


class ImportedRowTests(SynchronousTestCase):
    """This cluster and two peers each have the service C{web} on the node C{n1}."""

    def setUp(self) -> None:
        self.state = Driven()
        for number, name in enumerate(ALL):
            if name:
                peering = Peering(id=f"00000000-0000-4000-8000-00000000000{number}", name=name)
                self.state.apply(Command.PEERING_WRITE, PeeringWriteRequest(peering=peering))
            service = NodeService(id="web", service="web", port=80 + number, peer_name=name)
            self.state.register("n1", service=service, peer_name=name)

    def read(self, method: str, request: Any = None, authorizer: Authorizer = ALLOW_ALL) -> tuple[int, Any]:
        """The index and the value of a read."""
        return finish(METHODS[method].function(self.state.store, request or DCSpecificRequest(), authorizer))

    def test_permissions(self) -> None:
        """
        Services and nodes imported from peers are listed for a token that may read all services and nodes, or write any
        service. Read rules for single names show only the local rows.
        """
        node = 'node "n1" { policy = "read" } '
        for rules, shown in (
            ('node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }', ALL),
            (node + 'service "web" { policy = "read" }', [""]),
            (node + 'service "web" { policy = "write" }', ALL),
            ('service "other" { policy = "write" }', ["east", "west"]),
        ):
            for method in LISTS:
                token = TokenAuthorizer("accessor", PolicyAuthorizer((read_rules(rules),), default=False), secret="s")
                rows = self.read(method, authorizer=token)[1]
                self.assertEqual((peers(rows), token.hidden), (shown, shown != ALL), (method, rules))

    def test_filter(self) -> None:
        """A filter also selects among imported instances."""
        request = DCSpecificRequest(options=QueryOptions(filter="Service.Port == 81"))
        self.assertEqual(peers(self.read("UI.Services", request)[1]), ["east"])

    def test_nodeFilter(self) -> None:
        """A filter for nodes selects among the imported ones too."""
        request = DCSpecificRequest(options=QueryOptions(filter='PeerName == "east"'))
        self.assertEqual(peers(self.read("UI.Nodes", request)[1]), ["east"])

    def test_index(self) -> None:
        """A change in a peer's catalog raises the index."""
        self.state.register("n2", peer_name="east")
        self.assertEqual([self.read(method)[0] for method in LISTS], [self.state.index] * 2)

    def test_servicesAtClient(self) -> None:
        """
        Decoding a server's C{Internal.ServiceDump}, as a client agent does, gives the same rows as C{UI.Services} on
        the server.
        """
        body = replies.SERVICE_DUMP.encode(ReadResponse(*self.read("Internal.ServiceDump", ServiceDumpBody())), None)
        rows = replies.UI_SERVICES.decode(body if isinstance(body, bytes) else b"".join(body), None).value
        self.assertEqual([row.record for row in rows], [row.record for row in self.read("UI.Services")[1]])

    def test_nodesAtClient(self) -> None:
        """A client agent keeps nodes with equal names apart, in both encodings."""
        response, form = ReadResponse(*self.read("UI.Nodes")), replies.NODE_DUMP
        for body in (form.encode(response, None), form.encode_typed(response)):
            self.assertEqual(peers(form.decode(body, None).value), ALL)

    def test_nodesFromConsul(self) -> None:
        """Decoding a node dump of Consul returns the nodes of both its fields C{Dump} and C{ImportedDump}."""
        own, imported = (to_wire(NodeInfo)(NodeInfo(node="n1", peer_name=name)) for name in ("", "east"))
        body = pack({"Dump": [own], "ImportedDump": [imported], "Index": 1})
        self.assertEqual(peers(replies.NODE_DUMP.decode(body, None).value), ["", "east"])
