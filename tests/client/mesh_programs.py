"""Programs in the mesh, at a client agent in memory, with ACLs that deny by default."""

from types import SimpleNamespace

from twisted.internet.error import ConnectError
from twisted.internet.protocol import Factory, Protocol
from twisted.logger import formatEvent, globalLogPublisher
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from txconsul.client import Client, MeshClientEndpoint, MeshServerEndpoint
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk


class Recorder(Protocol):
    heard, is_lost = b"", False

    def dataReceived(self, data):
        self.heard += data

    def connectionLost(self, reason=None):
        self.is_lost = True


class Capitals(Recorder):
    def dataReceived(self, data):
        super().dataReceived(data)
        self.transport.write(data.upper())


class Greeter(Recorder):
    """Writes as early as it can."""

    def connectionMade(self):
        self.transport.write(b"hello")


class Keeping(Factory):
    """Keeps the protocols that it has made."""

    def __init__(self, protocol):
        self.protocol, self.made = protocol, []

    def buildProtocol(self, addr):
        self.made.append(super().buildProtocol(addr))
        return self.made[-1]


class Page(Resource):
    """Notes each request as its method, its scheme and the caller's port. Two paths give no response."""

    isLeaf = True

    def __init__(self, version):
        self.version, self.seen = version, []

    def render(self, request):
        self.seen.append((request.method, request.getHeader("X-Forwarded-Proto"), request.getClientAddress().port))
        if request.path == b"/drop":
            request.transport.abortConnection()
        request.setHeader("Version", self.version)
        return b"" if request.path == b"/" else NOT_DONE_YET


class ProgramsTestCase(MeshTestCase):
    """C{web} may call every service. @cvar settings: for the client agent."""

    settings = {}

    def setUp(self):
        self.cluster = cluster = MemoryCluster(1, 1, configuration={"acl": ACL})
        self.agent = cluster["client1"]
        self.agent.cache_disk = CacheDisk()
        self.agent.configuration |= self.settings
        cluster.start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        self.log, self.tokens = [], {}
        globalLogPublisher.addObserver(self.observe)
        self.addCleanup(globalLogPublisher.removeObserver, self.observe)
        self.host = cluster.wire.host("programs", "10.9.0.1")
        self.write("service-intentions", "*", Sources=[{"Name": "web", "Action": "allow"}])

    def observe(self, event):
        if event.get("log_namespace") == "txconsul.proxy":
            self.log.append(formatEvent(event))

    def token(self, service):
        if service not in self.tokens:
            token = self.ask("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": service}]}).json()
            self.tokens[service] = token["SecretID"]
        return self.tokens[service]

    def client(self, service):
        address = f"{self.agent.address}:8500"
        return Client(address, token=self.token(service), network=self.host, environment={}, idle_max=0)

    def listen(self, service, number, factory, **more):
        plain = SimpleNamespace(listen=lambda factory: self.host.listen(f"tcp:{number}:interface=10.9.0.1", factory))
        return MeshServerEndpoint(self.client(service), service, plain, **more).listen(factory)

    def serve(self, service="db", number=8443, protocol=Capitals, **more):
        """Start a server. Return its port, and the list of its protocols."""
        factory = Keeping(protocol)
        port = self.successResultOf(self.listen(service, number, factory, **more))
        self.addCleanup(lambda: self.cluster.result(port.stopListening()))
        self.cluster.advance(4)
        return port, factory.made

    def endpoint(self, service="db", source="web", **more):
        return MeshClientEndpoint(self.client(source), service, source=source, **more)

    def call(self, endpoint=None, protocol=Greeter):
        caller = self.cluster.result((endpoint or self.endpoint()).connect(Keeping(protocol)))
        self.cluster.advance(1)
        return caller

    def call_without_tls(self, number=8443, protocol=Greeter):
        plain = SimpleNamespace(connect=lambda factory: self.host.connect(f"tcp:10.9.0.1:{number}", factory))
        return self.call(plain, protocol)

    def claim(self, service, number):
        """Register an instance at a port, whatever listens there."""
        fields = {"Service": service, "ID": f"{service}{number}", "Port": number, "Connect": {"Native": True}}
        self.ask("PUT", "catalog/register", {"Node": "other", "Address": "10.9.0.1", "Service": fields})

    def assertWorks(self, endpoint=None):
        self.assertEqual(self.call(endpoint).heard, b"HELLO", self.log)

    def assertRefused(self, reason, endpoint=None):
        self.log.clear()
        caller = self.call(endpoint)
        self.assertEqual((caller.heard, caller.is_lost), (b"", True))
        self.assertTrue(self.logged(reason), self.log)

    def assertNoConnection(self, reason, endpoint=None):
        factory = Keeping(Greeter)
        error = self.assertRaises(ConnectError, self.cluster.result, (endpoint or self.endpoint()).connect(factory))
        self.cluster.advance(1)
        self.assertIn(reason, str(error))
        self.assertEqual(factory.made, [])
