"""Built-in proxies at a client agent, while no server runs."""

from random import Random

from twisted.internet.protocol import Factory, Protocol

from tests import long_search, slow
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from txconsul.cli.proxy.listeners import REFRESH_SECONDS
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.proxy import BuiltinProxy
from txconsul.cli.proxy.settings import BuiltinProxySettings, UpstreamPort
from txconsul.net.http_client.agent_settings import ClientSettings


@slow
class PreparedQueryTests(MeshTestCase):
    def run_proxy(self, number, **arguments):
        """Start a proxy for C{web} with a new token, and return its host."""
        host = self.cluster.wire.host(f"web{number}", f"10.9.0.{number}")
        token = self.ask("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]}).json()["SecretID"]
        agent = ProxyAgent(host, ClientSettings(f"{self.cluster['client1'].address}:8500", token=token))
        proxy = BuiltinProxy(agent, Random(1), host.clock.seconds, files=1024, **arguments)
        proxy.startService()
        self.addCleanup(lambda: self.cluster.result(proxy.stopService()))
        self.cluster.advance(3)
        return host

    def move_instance(self, port):
        """Let the only instance of C{db} listen at a port, and record its connections."""
        factory = Factory.forProtocol(lambda: self.reached.append(port) or Protocol())
        self.cluster.result(self.db.listen(f"tcp:{port}", factory))
        service = {"Service": "db", "Port": port, "Connect": {"Native": True}}
        self.ask("PUT", "catalog/register", {"Node": "db", "Address": "10.1.0.1", "Service": service})

    def visit(self, hosts):
        """Connect to the upstream at each host, and return the ports of C{db} that were reached."""
        self.reached = []
        for host in hosts:
            self.cluster.result(host.connect("tcp:127.0.0.1:9000", Factory.forProtocol(Protocol)))
        self.cluster.advance(3)
        return self.reached

    @long_search
    def test_ownTokens(self):
        """
        Three proxies with their own tokens follow a prepared query's instance when it moves, and still reach the last
        known instance after the server is killed.
        """
        self.start(acl=ACL)
        self.db = self.cluster.wire.host("db", "10.1.0.1")
        self.ask("POST", "query", {"Name": "near", "Service": {"Service": "db"}})
        upstream = {"DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 9000}
        sidecar = {"Proxy": {"Upstreams": [upstream], "Config": {"bind_address": "127.0.0.1"}}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        flags = BuiltinProxySettings("web", None, (UpstreamPort("near", 9000, is_query=True),))
        hosts = [self.run_proxy(1, settings=flags), *(self.run_proxy(n, id="web-sidecar-proxy") for n in (2, 3))]
        for port in (81, 82):
            self.move_instance(port)
            self.cluster.advance(REFRESH_SECONDS)
            self.assertEqual(self.visit(hosts), [port] * 3)
        self.cluster["server1"].kill()
        self.assertEqual(self.visit(hosts), [82] * 3)
        self.cluster.advance(60)
        self.assertEqual(self.visit(hosts), [82] * 3)
