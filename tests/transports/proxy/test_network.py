"""The network for calls of the transport C{proxy}, and whole agents with this transport."""

from ipaddress import ip_network
from random import Random
from types import SimpleNamespace

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IProtocol
from twisted.internet.protocol import DatagramProtocol
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from tests import slow
from tests.agent.certificates.issued import CLIENT, FOREIGN_SERVER, SERVER, VERIFIED, Files
from tests.net.protocols import Sides
from tests.transports.proxy.fake_proxy import FakeProxy
from tests.transports.subscribing import assert_subscribes
from txconsul.errors import ConfigurationError
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Metrics
from txconsul.net.http_client.proxy_handshake import TunnelProxy
from txconsul.net.http_client.tunnels import ProxyError
from txconsul.net.memory import Wire
from txconsul.testing import MemoryCluster
from txconsul.testing.clock import SimulatedClock
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.transports import TransportContext
from txconsul.transports.proxy.network import ProxiedNetwork, make_network

HTTP, SOCKS = "proxy url=http://proxy:3128", "proxy url=socks5://proxy:3128"


class ProxiedNetworkTests(SynchronousTestCase):
    """L{ProxiedNetwork}, where the destination could also be reached directly."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        wire = Wire(self.clock, Random(1))
        self.proxy = FakeProxy(wire)
        self.below = wire.host("agent", "10.1.0.1")
        self.accepted = Sides()
        wire.host("peer", "10.2.0.1", "10.1.0.2", "fd00::2").listen("tcp:8300", self.accepted)
        self.network = ProxiedNetwork(
            self.below, TunnelProxy("http", "proxy", 3128), [ip_network("10.1.0.0/16")], has_tls=lambda: True
        )

    def connect(self, description: str) -> Deferred[IProtocol]:
        """Connect, and let a second pass."""
        connecting = self.network.connect(description, Sides())
        self.clock.advance(1)
        return connecting

    def test_routes(self) -> None:
        """All but the direct networks go through the proxy, which also resolves names."""
        verifyObject(INetwork, self.network)
        for description in "tcp:10.2.0.1:8300", r"tcp:host=fd00\:\:2:port=8300", "tcp:peer:8300", "tcp:10.1.0.2:8300":
            self.successResultOf(self.connect(description))
        self.assertEqual([host for host, _ in self.proxy.destinations], ["10.2.0.1", "fd00::2", "peer"])
        sources = [side.transport.getPeer().host for side in self.accepted.made]
        self.assertEqual(sources, ["10.254.0.1", "fd00::fe", "10.254.0.1", "10.1.0.1"])

    def test_noFallback(self) -> None:
        """Nothing is opened directly if the proxy refuses or is down, or cannot carry it. Each cause is logged once."""
        with capturedLogs() as events:
            self.proxy.refusal = b"HTTP/1.1 403 Forbidden\r\n\r\n"
            for _ in range(2):
                self.failureResultOf(self.connect("tcp:10.2.0.1:8300"), ProxyError)
            self.proxy.network.kill()
            self.failureResultOf(self.connect("tcp:10.2.0.1:8300"), ProxyError)
        self.failureResultOf(self.connect("unix:/run/socket"), ValueError)
        self.failureResultOf(self.network.datagrams("udp:0", DatagramProtocol()), CannotListenError)
        self.assertEqual(self.accepted.made, [])
        start = "dial tcp 10.2.0.1:8300: proxy http://proxy:3128: "
        self.assertEqual(
            [formatEvent(event) for event in events],
            [
                f"{start}403 Forbidden",
                f"{start}dial tcp proxy:3128: connect: connection refused (similar lines left out: 1)",
            ],
        )

    def test_reloadWithoutTLS(self) -> None:
        """After a reload has turned TLS off, calls fail instead of passing the proxy in clear."""
        tls = SimpleNamespace(outgoing=lambda datacenter: object())
        context = TransportContext(
            link="wan", traffic="calls", datacenter="dc1", node_name="a", is_server=True, tls=tls, metrics=Metrics()
        )
        self.network = make_network({"url": "socks5://proxy:3128"}, self.below, context)
        self.successResultOf(self.connect("tcp:10.2.0.1:8300"))
        tls.outgoing = lambda datacenter: None
        self.assertIn("verify_outgoing", str(self.failureResultOf(self.connect("tcp:10.2.0.1:8300"), ProxyError).value))
        self.assertEqual(len(self.accepted.made), 1)

    def test_timeout(self) -> None:
        """
        If the proxy never completes its response, connecting fails after the timeout in the endpoint string, and the
        connection is closed.
        """
        self.proxy.refusal = b"HTTP/1.1 200 OK\r\n"
        connecting = self.connect("tcp:10.2.0.1:8300:timeout=3")
        self.assertNoResult(connecting)
        self.clock.advance(3)
        self.assertIn("no tunnel within 3 s", str(self.failureResultOf(connecting, ProxyError).value))
        self.assertEqual(list(self.below.streams), [])

    def test_cancel(self) -> None:
        """Cancelling leaves no connection and no timer."""
        self.proxy.refusal = b"HTTP/1.1 200 OK\r\n"
        connecting = self.connect("tcp:10.2.0.1:8300")
        connecting.cancel()
        self.failureResultOf(connecting, CancelledError)
        self.clock.advance(1)
        self.assertEqual((list(self.below.streams), self.clock.getDelayedCalls()), ([], []))


@slow
class ClusterTests(Files):
    """Whole agents."""

    def make_cluster(self, servers: int, clients: int, datacenters: tuple[str, ...], /, **links: str) -> MemoryCluster:
        """Agents with certificates, and a proxy."""
        cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration={"transports": links})
        for agent in cluster.agents.values():
            server = SERVER if agent.configuration["datacenter"] == "dc1" else FOREIGN_SERVER
            files = self.files(server if agent in cluster.servers else CLIENT)
            agent.configuration["tls"] = {"defaults": {**files, **VERIFIED}}
        self.proxy = FakeProxy(cluster.wire)
        return cluster

    def assert_writes(self, cluster: MemoryCluster, agent: str, datacenter: str) -> None:
        """Soon an agent can write in a datacenter."""
        path = f"/v1/kv/key?dc={datacenter}"
        cluster.until(lambda: cluster[agent].ask("PUT", path, b"a private value").body == b"true", 120)

    def statuses(self, agent: MemoryAgent, query: str = "") -> list[int]:
        """The statuses of the members of a pool."""
        return [member["Status"] for member in agent.ask("GET", f"/v1/agent/members{query}").json()]

    @slow
    def test_federation(self) -> None:
        """
        Datacenters that reach only the proxy forward requests, also with C{serf_wan_allowed_cidrs}. The proxy can read
        nothing, gets no connections for direct networks, and may close tunnels.
        """
        cluster = self.make_cluster(2, 0, ("dc1", "dc2"))
        for agent in cluster.servers:
            is_first = agent.configuration["datacenter"] == "dc1"
            agent.configuration["transports"] = {"wan": f"{HTTP} direct=10.0.0.0/16" if is_first else SOCKS}
            agent.configuration["serf_wan_allowed_cidrs"] = ["10.0.0.0/15", "10.254.0.1/32"]  # the latter is the proxy
        cluster.wire.part(["server1", "server2"], ["dc2-server1", "dc2-server2"])
        cluster.start()
        for _ in range(2):
            self.assert_writes(cluster, "server1", "dc2")
            self.assert_writes(cluster, "dc2-server2", "dc1")
            cluster.advance(20)
            self.proxy.close_tunnels()
            cluster.advance(20)
            self.assertEqual(self.statuses(cluster["server2"], "?wan=1"), [1] * 4)
        assert_subscribes(cluster, cluster["server1"], "dc2")
        assert_subscribes(cluster, cluster["dc2-server1"], "dc1")
        self.assertEqual({port for _, port in self.proxy.destinations}, {8300, 8302})
        for text in b"a private value", b"dc2-server1":
            self.assertNotIn(text, self.proxy.traffic)
        for name, is_direct in ("server1", True), ("dc2-server1", False):
            peers = [(stream.getPeer().host, stream.getPeer().port) for stream in cluster.wire.hosts[name].streams]
            self.assertEqual(any(port == 8302 for _, port in peers), is_direct, peers)
        cluster.stop()

    def test_withTLSTransport(self) -> None:
        """
        Two datacenters reach each other if one uses the WAN transport C{tls} and the other C{proxy}. Only the latter's
        connections go through the proxy.
        """
        cluster = self.make_cluster(1, 0, ("dc1", "dc2"), wan="tls")
        cluster["dc2-server1"].configuration["transports"] = {"wan": HTTP}
        cluster.start()
        self.assert_writes(cluster, "server1", "dc2")
        self.assert_writes(cluster, "dc2-server1", "dc1")
        cluster.advance(60)
        self.assertEqual(self.statuses(cluster["server1"], "?wan=1"), [1, 1])
        self.assertEqual({host for host, _ in self.proxy.destinations}, {cluster["server1"].address})
        cluster.stop()

    @slow
    def test_insideDatacenter(self) -> None:
        """
        With the transport C{proxy} on the links C{lan} and C{rpc}, agents that cannot reach each other directly accept
        writes, detect a killed leader, and accept writes again.
        """
        cluster = self.make_cluster(3, 1, ("dc1",), lan=SOCKS, rpc=HTTP)
        cluster.wire.part(*([name] for name in cluster.agents))
        cluster.start()
        self.assert_writes(cluster, "client1", "dc1")
        cluster.leader().kill()
        cluster.until(lambda: sorted(self.statuses(cluster["client1"])) == [1, 1, 1, 4], 60)
        self.assert_writes(cluster, "client1", "dc1")
        cluster.stop()

    def test_refusedJoin(self) -> None:
        """
        The error of a WAN join through a proxy has the proxy's refusal, or says that no tunnel was opened in time. The
        proxy's credentials are not shown.
        """
        cluster = self.make_cluster(1, 0, ("dc1", "dc2"), wan="proxy url=http://me:secret@proxy:3128")
        self.proxy.refusal = b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n"
        response = cluster.start()["server1"].ask("PUT", "/v1/agent/join/dc2-server1?wan=1")
        self.assertIn("proxy http://proxy:3128: 407 Proxy Authentication Required", response.text)
        self.assertNotIn("me:secret", response.text + cluster["server1"].ask("GET", "/v1/agent/self").text)
        self.proxy.refusal = b"HTTP/1.1"
        response = cluster["server1"].ask("PUT", "/v1/agent/join/dc2-server1?wan=1")
        self.assertIn("proxy http://proxy:3128: no tunnel within", response.text)
        cluster.stop()

    def test_refusedStart(self) -> None:
        """
        An agent does not start with the transport C{proxy} on the link C{clients}, with an unknown option, or without
        the TLS that it needs. The error names the cause.
        """
        for link, transport, tls, problem in (
            ("clients", HTTP, None, "clients has only listeners"),
            ("wan", f"{HTTP} accept_plaintext=true", None, "unknown option 'accept_plaintext'"),
            ("wan", HTTP, self.files(SERVER), "verify_outgoing"),
            ("rpc", HTTP, {}, "verify_outgoing"),
            ("lan", HTTP, {}, "certificate"),
        ):
            cluster = self.make_cluster(1, 0, ("dc1", "dc2"), **{link: transport})
            if tls is not None:
                cluster["server1"].configuration["tls"] = {"defaults": tls}
            self.assertIn(problem, str(self.assertRaises(ConfigurationError, cluster.start)))
