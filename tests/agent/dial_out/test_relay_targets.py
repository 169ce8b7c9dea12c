"""
The link leads only to mesh instances and server ports.

The office's server asks for each target as a local port does, and sends a hello and then a secret. The targets are
mocks on the host of the site's server.
"""

from OpenSSL import SSL
from twisted.internet.defer import Deferred, succeed
from twisted.internet.protocol import Factory, Protocol
from twisted.logger import capturedLogs, formatEvent
from twisted.protocols.policies import ProtocolWrapper, WrappingFactory

from tests import slow
from tests.agent.certificates.lockout import run_ca
from tests.agent.dial_out.hellos import client_hello, is_at_most_hello
from tests.closed_sites import ClosedSitesTestCase
from tests.net.protocols import Side, Sides
from tests.net.tls.chains import STRANGER, identity
from txconsul.agent.dial_out import instances, relays
from txconsul.agent.dial_out.targets import LinkTarget
from txconsul.connect.ca.spiffe import ServerID
from txconsul.errors import TxconsulError
from txconsul.net.tls.certificates import pair
from txconsul.net.tls.contexts import server_options
from txconsul.net.tls.transport import TLSFactory
from txconsul.rpc.server_port_protocols import FirstByte

SECRET = b"a secret"
NATIVE = {"Connect": {"Native": True}}
SIDECAR = {"Service": "db-proxy", "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "db"}}
GATEWAY = {"Service": "out", "Kind": "terminating-gateway"}


class Banner(Protocol):
    """Begins as an SSH server does."""

    def connectionMade(self):
        self.transport.write(b"SSH-2.0-Mock\r\n")


class BadRequest(Protocol):
    """Responds as an HTTP server does."""

    def dataReceived(self, data):
        self.transport.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")


class Recorded(ProtocolWrapper):
    received = b""

    def dataReceived(self, data):
        self.received += data
        super().dataReceived(data)


class MockPort(WrappingFactory):
    """Keeps all that its connections receive."""

    protocol = Recorded
    noisy = False

    def __init__(self, factory):
        super().__init__(factory)
        self.made = []

    def registerProtocol(self, protocol):
        super().registerProtocol(protocol)
        self.made.append(protocol)

    def received(self):
        return [protocol.received for protocol in self.made]


class TargetsTestCase(ClosedSitesTestCase):
    sites = 1

    def setUp(self):
        self.start_sites(self.sites)
        self.shop = self.cluster["dc2-server1"]
        self.ports = {}

    def listen(self, port, factory, description=""):
        """Put a mock at a port, in the place of any other."""
        if port in self.ports:
            self.ports[port].stopListening()
        mock = MockPort(Factory.forProtocol(factory) if isinstance(factory, type) else factory)
        self.ports[port] = self.cluster.result(self.shop.host_network.listen(description or f"tcp:{port}", mock))
        return mock

    def leaf(self, service, datacenter="dc2"):
        leaf = self.do(datacenter, "GET", f"agent/connect/ca/leaf/{service}").json()
        return pair(leaf["CertPEM"].encode(), leaf["PrivateKeyPEM"].encode())

    def tls(self, shown, *, asks=True, customize=lambda context: None):
        """Return the factory of a TLS server. @param asks: whether it asks for the caller's certificate."""
        options = server_options(shown._replace(trusted=shown.chain), verify_incoming=asks, customize=customize)
        return TLSFactory(options, Sides(), is_client=False)

    def register(self, port, **fields):
        """Register db from the office, and return its target."""
        service = {"ID": f"id{port}", "Service": "db", "Port": port, **fields}
        self.do(
            "dc1", "PUT", "catalog/register?dc=dc2", {"Node": "n", "Address": self.shop.address, "Service": service}
        )
        return LinkTarget("dc2", "n", service["ID"])

    def call(self, target, first=b""):
        """Return what the caller receives, or the text of the refusal."""
        caller = Side()
        connect = self.cluster["server1"].agent._cluster.dial_out.connect
        try:
            self.cluster.result(Deferred.fromCoroutine(connect(target, caller)))
        except TxconsulError as error:
            return str(error)
        caller.transport.write(first or client_hello() + SECRET)
        self.cluster.advance(1)
        caller.transport.abortConnection()
        return caller.data

    def assert_reached(self, target):
        self.assertEqual(self.call(target)[:2], b"\x16\x03")

    def assert_refused(self, target, why, mock):
        self.assertIn(why, self.call(target))
        self.assertEqual([data for data in mock.received() if not is_at_most_hello(data)], [])


def only_tls_1_2(context):
    context.set_max_proto_version(SSL.TLS1_2_VERSION)


@slow
class OtherTargetTests(TargetsTestCase):
    def test_notDialed(self):
        """A target that is not registered as a TCP port of the mesh gets no connection at all."""
        mock = self.listen(22, Banner)
        socket = self.listen(0, Banner, "unix:/run/mock.sock")
        store = self.shop.agent._requests.server.store
        imported = self.register(22, ID="imported", **NATIVE)
        node, service = store.catalog.node("n")[1], store.catalog.service("n", "imported")
        self.do("dc2", "PUT", "catalog/deregister", {"Node": "n", "ServiceID": "imported"})
        of_peer = store.of_peer("other").tables
        of_peer.nodes.rows["n"], of_peer.services.rows["n", "imported"] = node, service
        for target, why in (
            (self.register(22), "is not in the mesh"),
            (self.register(22, ID="mesh", Kind="mesh-gateway"), "is not in the mesh"),
            (self.register(22, ID="ingress", Kind="ingress-gateway"), "is not in the mesh"),
            (self.register(0, SocketPath="/run/mock.sock", **NATIVE), "has no TCP port"),
            (self.register(22, ID="path", Address="unix:/run/mock.sock", **NATIVE), "does not respond"),
            (self.register(22, ID="empty", **GATEWAY), "the gateway has no services"),
            (imported, "the catalog has no"),
            (LinkTarget("dc2", self.shop.address, "22"), "the catalog has no"),
            (LinkTarget("dc2", f"{self.shop.address}:22"), "dc2"),
        ):
            self.assertIn(why, self.call(target), target)
        self.assertEqual(mock.received() + socket.received(), [])

    def test_oddAddresses(self):
        """An address that is neither an IP address nor a host name gets a refusal, as does an empty one."""
        service = {"Service": "db", "Port": 22, **NATIVE}
        self.do("dc2", "PUT", "catalog/register", {"Node": "empty", "SkipNodeUpdate": True, "Service": service})
        self.assertIn("has no TCP port", self.call(LinkTarget("dc2", "empty", "db")))
        for address in ("a b", "x" * 300, "a:port=22", "fe80::1%eth0", "\x00", "ä..b"):
            self.assertIn("does not respond", self.call(self.register(22, Address=address, **NATIVE)), address)

    def test_otherPrograms(self):
        """Another program whose address is registered as an instance of any kind gets only the check's hello."""
        self.do("dc1", "PUT", "config", {"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "db"}]})
        self.cluster.advance(3)
        for program, why in ((Banner, "as the mesh does"), (BadRequest, "as the mesh does"), (Protocol, "timeout")):
            for fields in (NATIVE, SIDECAR, GATEWAY, {**NATIVE, "Address": self.shop.name}):
                mock = self.listen(22, program)
                self.assert_refused(self.register(22, **fields), why, mock)
                self.assertEqual(len(mock.made), 1)

    def test_otherCertificates(self):
        """A TLS port gets only a hello, unless it shows this service's certificate and asks for the caller's."""
        db = self.leaf("db")
        for factory, why in (
            (self.tls(identity(STRANGER)), "unknown authority"),
            (self.tls(self.leaf("web")), "not that of the service 'db' in dc2"),
            (self.tls(self.leaf("db", "dc1")), "not that of the service 'db' in dc2"),
            (self.tls(self.agent_identity()), "not that of the service 'db' in dc2"),
            (self.tls(db, asks=False), "asks for no certificate"),
            (self.tls(db, asks=False, customize=only_tls_1_2), "asks for no certificate"),
        ):
            self.assert_refused(self.register(443, **NATIVE), why, self.listen(443, factory))

    def agent_identity(self):
        """Return a certificate of the mesh's CA for an agent, as its API shows with C{auto_encrypt}."""
        authority = self.shop.agent._requests.server.context.authority
        domain = self.do("dc2", "GET", "connect/ca/roots").json()["TrustDomain"]
        chain, key = self.cluster.result(Deferred.fromCoroutine(authority.vouch(ServerID(domain, "dc2"), "db")))
        return pair(chain.encode(), key.encode())

    def test_agentsPorts(self):
        """The agent's own API, gossip and server port are refused as instances."""
        for port in (8500, 8300, 8301, 8302):
            for address in ("127.0.0.1", self.shop.address):
                self.assertIsInstance(self.call(self.register(port, Address=address, **NATIVE)), str)

    def test_raft(self):
        """A server's port refuses Raft on a connection of the link."""
        with capturedLogs() as events:
            self.call(LinkTarget("dc2", self.shop.node_name), bytes([FirstByte.RAFT]))
        self.assertIn("asks for RAFT at the WAN port", "\n".join(map(formatEvent, events)))

    def test_taggedAddress(self):
        """An instance's tagged addresses get no connection."""
        mock = self.listen(22, Banner)
        self.listen(7000, self.tls(self.leaf("db")))
        tagged = {key: {"Address": self.shop.address, "Port": 22} for key in ("lan", "wan", "lan_ipv4", "virtual")}
        self.assert_reached(self.register(7000, TaggedAddresses=tagged, **NATIVE))
        self.assertEqual(mock.received(), [])


@slow
class CheckedInstanceTests(TargetsTestCase):
    """A native instance at port 7000 that has passed its check."""

    def setUp(self):
        super().setUp()
        self.instance = self.listen(7000, self.tls(self.leaf("db")))
        self.target = self.register(7000, **NATIVE)
        self.assert_reached(self.target)

    def checks(self):
        return sum(SECRET not in data for data in self.instance.received())

    def change_ca(self, command):
        run_ca(self, self.cluster, self.cluster["server1"], command, token=self.cluster.management_token)
        self.cluster.advance(5)

    def test_kinds(self):
        """A sidecar is reached too, also with TLS 1.2, and each check sends only its hello."""
        mock = self.listen(7001, self.tls(self.leaf("db"), customize=only_tls_1_2))
        self.assert_reached(self.register(7001, **SIDECAR))
        self.assertEqual([is_at_most_hello(one.received()[0]) for one in (self.instance, mock)], [True, True])

    def test_gateway(self):
        """A terminating gateway is reached, although it shows a certificate only for the name of one service."""

        def refuse_others(connection):
            if not connection.get_servername().startswith(b"db.default.dc2.internal."):
                connection.set_context(SSL.Context(SSL.TLS_METHOD))  # it has no certificate

        services = [{"Name": name} for name in ("a", "b", "c", "db")]
        self.do("dc1", "PUT", "config", {"Kind": "terminating-gateway", "Name": "out", "Services": services})
        self.cluster.advance(3)
        tls = self.tls(self.leaf("db"), customize=lambda context: context.set_tlsext_servername_callback(refuse_others))
        self.listen(8443, tls)
        response = self.call(self.register(8443, **GATEWAY), client_hello(b"db.default.dc2.internal.domain"))
        self.assertEqual(response[:2], b"\x16\x03")

    def test_checkedOnce(self):
        """An instance is checked again only when its check is old."""
        self.assert_reached(self.target)
        self.assertEqual(self.checks(), 1)
        self.patch(instances, "CHECKED_SECONDS", 1.0)
        other = self.register(7000, ID="other", Address=self.shop.name, **NATIVE)
        self.assert_reached(other)
        self.assert_reached(other)
        self.assertEqual(self.checks(), 3)

    def test_bounded(self):
        """The oldest check is forgotten when there are too many."""
        self.patch(instances, "CHECKED_MAX", 1)
        self.listen(7001, self.tls(self.leaf("db")))
        self.assert_reached(self.register(7001, **NATIVE))
        self.assert_reached(self.target)
        self.assertEqual(self.checks(), 2)

    def test_registeredElsewhere(self):
        """An instance whose registration gets another port is checked there."""
        self.assert_refused(self.register(22, ID="id7000", **NATIVE), "as the mesh does", self.listen(22, BadRequest))

    def test_portIsTaken(self):
        """A program that takes the port after the check gets only a hello, and then the port is checked again."""
        mock = self.listen(7000, BadRequest)
        self.assertEqual(self.call(self.target), b"")
        self.assert_refused(self.target, "as the mesh does", mock)

    def test_nameMoves(self):
        """A host name that leads elsewhere after the check does not take the connections there."""
        named = self.register(7000, ID="named", Address=self.shop.name, **NATIVE)
        self.assert_reached(named)
        elsewhere = MockPort(Factory.forProtocol(Banner))
        self.cluster.wire.host("elsewhere", "10.9.9.9").listen("tcp:7000", elsewhere)
        network, resolve = self.shop._network, self.shop._network.resolve_all
        network.resolve_all = lambda name: succeed(["10.9.9.9"]) if name == self.shop.name else resolve(name)
        self.assert_reached(named)
        self.assertEqual(elsewhere.received(), [])

    def test_rotation(self):
        """An instance stays reachable after a rotation of the root, and is refused after a lockout until it renews."""
        self.change_ca("replace-key")
        self.assert_reached(self.target)
        self.change_ca("distrust")
        self.assertIn("unknown authority", self.call(self.target))
        self.listen(7000, self.tls(self.leaf("db")))
        self.assert_reached(self.target)


@slow
class FloodTests(TargetsTestCase):
    """Each server relays eight connections at most."""

    sites = 2

    def setUp(self):
        self.patch(relays, "MESH_RELAYS_MAX", 8)
        super().setUp()

    def test_throughOffice(self):
        """A site whose calls to another never begin is refused at its share, and the office still reaches that one."""
        self.listen(7000, self.tls(self.leaf("db")))
        target, results = self.register(7000, **NATIVE), []
        for _ in range(6):
            connecting = self.cluster["dc3-server1"].agent._cluster.dial_out.connect(target, Side())
            Deferred.fromCoroutine(connecting).addBoth(results.append)
        self.cluster.advance(1)
        refusals = [result.getErrorMessage() for result in results if result is not None]
        self.assertEqual(refusals, ["the server relays 4 connections for dc3, which is its share"] * 2)
        self.assert_reached(target)
