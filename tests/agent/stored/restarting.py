"""A client agent with a disk for its cache, in a cluster with ACLs."""

from twisted.internet.protocol import DatagramProtocol
from twisted.names import dns

from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk

WEB = 'service "web" { policy = "write" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'


class _Resolver(DatagramProtocol):
    def __init__(self):
        self.responses = []

    def datagramReceived(self, datagram, address):
        message = dns.Message()
        message.fromStr(datagram)
        self.responses.append(message)


class RestartingTestCase(LoggingTestCase):
    """C{web} is registered at the client agent, and C{db} in the catalog."""

    def begin(self, servers=1, **more):
        """Start the cluster."""
        access = acl()
        access["tokens"]["dns"] = ROOT
        configuration = {"acl": access, "connect": {"enabled": True}, "dns_config": {"use_cache": True}, **more}
        self.cluster = MemoryCluster(servers, 1, configuration=configuration)
        self.client, self.server = self.cluster["client1"], self.cluster["server1"]
        self.disk = self.client.cache_disk = CacheDisk()
        self.addCleanup(self.cluster.stop)
        self.cluster.start().advance(3)
        self.register_web()
        self.add_instance("db", "10.9.0.1")

    def register_web(self):
        self.assertEqual(ask(self.client, "PUT", "agent/service/register", {"Name": "web", "Port": 80}).status, 200)

    def add_instance(self, name, address):
        instance = {"Node": address, "Address": address, "Service": {"Service": name, "Port": 1}}
        self.assertEqual(ask(self.cluster.leader(), "PUT", "catalog/register", instance).status, 200)

    def intend(self, action):
        """Write the intention from C{api} to C{web}."""
        entry = {"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "api", "Action": action}]}
        self.assertEqual(ask(self.cluster.leader(), "PUT", "config", entry).status, 200)

    def authorize(self, secret=ROOT):
        """Whether C{api} may connect to C{web}; None after an error."""
        asked = {"Target": "web", "ClientCertURI": "spiffe://x/ns/default/dc/dc1/svc/api", "ClientCertSerial": "1"}
        response = ask(self.client, "POST", "agent/connect/authorize", asked, secret)
        return response.json()["Authorized"] if response.status == 200 else None

    def match(self, secret=ROOT):
        """Request the intentions of C{web} from the cache, as L{authorize} does."""
        return ask(self.client, "GET", "connect/intentions/match?by=destination&name=web&cached", secret=secret)

    def action(self, secret=ROOT):
        """What the client agent knows of the intention; None if nothing."""
        if self.cluster.leader() is not None:
            self.authorize(secret)
        response = self.match(secret)
        return response.json()["web"][0]["Action"] if response.status == 200 else None

    def resolve(self, name, seconds=3):
        """The addresses of a name in C{.consul}; None without a response in time."""
        resolver, message = _Resolver(), dns.Message(id=1)
        port = self.successResultOf(self.cluster.client.datagrams("udp:0:interface=0.0.0.0", resolver))
        message.addQuery(f"{name}.consul".encode(), dns.A)
        resolver.transport.write(message.toStr(), (self.client.address, 8600))
        end = self.cluster.clock.now + seconds
        while not resolver.responses and self.cluster.clock.now < end:
            self.cluster.advance(0.05)
        port.stopListening()
        for response in resolver.responses:
            return sorted(answer.payload.dottedQuad() for answer in response.answers)
        return None

    def stop_servers(self):
        for server in self.cluster.servers:
            server.kill()

    def reboot(self):
        """Cut the power of the client agent, and start it again with its service."""
        self.client.kill(silent=True)
        self.disk.hangs = False
        self.client.configuration["services"] = [{"name": "web", "port": 80}]
        self.client.start()
        self.cluster.advance(0.1)

    def files(self, kind):
        """The names of the files of one kind."""
        return [name for name in self.disk.contents if name.startswith(f"{kind}-")]
