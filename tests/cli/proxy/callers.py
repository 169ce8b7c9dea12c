"""Built-in proxies of C{web} at a client agent, and instances that record which of them is called."""

from random import Random

from twisted.internet.protocol import Factory, Protocol

from tests.agent.cluster.memory_mesh import MeshTestCase
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.proxy import BuiltinProxy
from txconsul.net.http_client.agent_settings import ClientSettings


class CallersTestCase(MeshTestCase):
    def start(self, **configuration):
        super().start(**configuration)
        self.db = self.cluster.wire.host("db", "10.1.0.1")

    def run_proxy(self, number, token="", **arguments):
        """Start a proxy, and return its host."""
        host = self.cluster.wire.host(f"web{number}", f"10.9.0.{number}")
        agent = ProxyAgent(host, ClientSettings(f"{self.cluster['client1'].address}:8500", token=token))
        proxy = BuiltinProxy(agent, Random(1), host.clock.seconds, files=1024, **arguments)
        proxy.startService()
        self.addCleanup(lambda: self.cluster.result(proxy.stopService()))
        self.cluster.advance(3)
        return host

    def run_instance(self, name, port, **fields):
        """Register a native instance that listens at a port, and record its connections."""
        factory = Factory.forProtocol(lambda: self.reached.append(port) or Protocol())
        self.cluster.result(self.db.listen(f"tcp:{port}", factory))
        service = {"Service": name, "Port": port, "Connect": {"Native": True}, **fields}
        self.ask("PUT", "catalog/register", {"Node": "db", "Address": "10.1.0.1", "Service": service})

    def visit(self, hosts):
        """Connect to the upstream at port 9000 of each host, and return the ports that were reached."""
        self.reached = []
        for host in hosts:
            self.cluster.result(host.connect("tcp:127.0.0.1:9000", Factory.forProtocol(Protocol)))
        self.cluster.advance(3)
        return self.reached
