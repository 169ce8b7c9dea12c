"""Each connection of an agent goes over its link, in whole clusters with a transport that records its use."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from twisted.logger import formatEvent, globalLogPublisher
from twisted.python.components import proxyForInterface
from zope.interface import alsoProvides, implementer

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import SERVER, VERIFIED, Files
from txconsul.interfaces import INetwork, ISecureNetwork, ITransportProvider
from txconsul.language.endpoint_strings import parse_description
from txconsul.testing import MemoryAgent, MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC
from txconsul.transports.context import ServerName, TransportContext

KEY = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="
ALL_LINKS = dict.fromkeys(("lan", "rpc", "wan", "clients"), "recording password=s3cret")


class Use(NamedTuple):
    """One call of a network."""

    node: str
    link: str
    traffic: str
    method: str
    host: str
    port: int


class RecordingNetwork(proxyForInterface(INetwork)):  # type: ignore[misc]
    """Adds its calls to a list."""

    def __init__(self, below: INetwork, context: TransportContext, uses: list[Use]) -> None:
        self.original, self._context, self._uses = below, context, uses

    def _record(self, method: str, description: str, protocol: object) -> Any:
        _, positional, named = parse_description(description)
        port = int(named.get("port") or positional[-1])
        host = named.get("host", positional[0]) if method == "connect" and positional else named.get("host", "")
        context = self._context
        self._uses.append(Use(context.node_name, context.link, context.traffic, method, host, port))
        return getattr(self.original, method)(description, protocol)

    def listen(self, description: str, factory: object) -> Any:
        return self._record("listen", description, factory)

    def connect(self, description: str, factory: object) -> Any:
        return self._record("connect", description, factory)

    def datagrams(self, description: str, receiver: object) -> Any:
        return self._record("datagrams", description, receiver)


@implementer(ITransportProvider)
class Recording:
    """With the option C{secure}, its networks claim to encrypt."""

    name = "recording"

    def __init__(self) -> None:
        self.uses: list[Use] = []
        self.contexts: list[TransportContext] = []

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> Any:
        self.contexts.append(context)
        network = RecordingNetwork(below, context, self.uses)
        if "secure" in options:
            alsoProvides(network, ISecureNetwork)
        return network


class ClusterCase(Files):
    """Makes clusters that have the recording transport."""

    def setUp(self) -> None:
        self.transport = Recording()
        self.log: list[str] = []
        observer: Any = lambda event: self.log.append(formatEvent(event))  # noqa: E731
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)

    def make(self, servers: int = 1, clients: int = 0, datacenters: int = 1, **configuration: Any) -> MemoryCluster:
        names = ["dc1", "dc2"][:datacenters]
        return MemoryCluster(servers, clients, datacenters=names, configuration=configuration, plugins=[self.transport])

    def start(self, cluster: MemoryCluster) -> MemoryCluster:
        self.addCleanup(cluster.stop)
        cluster.start().advance(10)
        return cluster

    def findings(self, agent: MemoryAgent) -> dict[str, str]:
        findings = agent.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"] or []
        return {finding["Problem"]: finding["Cause"] for finding in findings}


@slow
class RouteTests(ClusterCase):
    """Which network gets which connection."""

    @slow
    def test_twoDatacenters(self) -> None:
        """
        In two datacenters, every connection of an agent goes through the configured transport, and each link (C{lan},
        C{rpc}, C{wan}, C{clients}) uses only its own ports and kinds of traffic.
        """
        cluster = self.make(3, 1, 2, transports=ALL_LINKS, encrypt=KEY, primary_datacenter="dc1")
        self.addCleanup(cluster.stop)
        connects: list[str] = []
        network_class = type(cluster.client)
        connect = network_class.connect

        def count(network: Any, description: str, factory: Any) -> Any:
            if network is not cluster.client:
                connects.append(description)
            return connect(network, description, factory)

        self.patch(network_class, "connect", count)
        cluster.start().advance(10)
        for method, target in (
            ("PUT", "/v1/kv/a"),
            ("PUT", "/v1/kv/a?dc=dc1"),
            ("GET", "/v1/snapshot"),
            ("GET", "/v1/snapshot?dc=dc1"),
            ("GET", "/v1/operator/keyring"),
            ("GET", "/v1/txconsul/diagnosis"),
        ):
            self.assertEqual(cluster["dc2-client1"].ask(method, target).status, 200, target)
        cluster.advance(200)  # until servers are pinged

        uses = self.transport.uses
        self.assertEqual(len(connects), sum(use.method == "connect" for use in uses))

        def is_local(use: Use) -> bool:
            return cluster[use.node].address.split(".")[1] == use.host.split(".")[1]

        self.assertEqual(
            {(use.link, use.traffic, use.port, is_local(use)) for use in uses if use.method == "connect"},
            {
                ("lan", "gossip", 8301, True),
                ("rpc", "calls", 8300, True),
                ("wan", "gossip", 8302, True),
                ("wan", "gossip", 8302, False),
                ("wan", "calls", 8300, False),
            },
        )
        self.assertEqual(
            {(use.link, use.method, use.port) for use in uses if use.method != "connect" and use.port != 8503},
            {
                ("rpc", "listen", 8300),
                ("clients", "listen", 8500),
                *[
                    (link, method, port)
                    for link, port in (("lan", 8301), ("wan", 8302), ("clients", 8600))
                    for method in ("listen", "datagrams")
                ],
            },
        )

    def test_autoEncrypt(self) -> None:
        """The first certificate is requested over C{rpc}."""
        cluster = self.make(1, 1, transports={"rpc": "recording"})
        server, client = cluster["server1"], cluster["client1"]
        server.configuration |= {
            "tls": {"defaults": self.files(SERVER) | VERIFIED},
            "auto_encrypt": {"allow_tls": True},
        }
        client.configuration |= {"tls": {"defaults": self.files()}, "auto_encrypt": {"tls": True}}
        server.wall_offset = client.wall_offset = openssl_time() - 600 - BEGAN_UTC - cluster.clock.now
        self.start(cluster)
        self.assertEqual(client.ask("PUT", "/v1/kv/a").status, 200)
        self.assertGreaterEqual(
            self.transport.uses.count(Use("client1", "rpc", "calls", "connect", "10.0.0.1", 8300)), 2
        )

    def test_contexts(self) -> None:
        """
        For the link C{wan}, a server asks the transport for one network for gossip and one for calls. A client agent
        asks for none.
        """
        self.start(self.make(1, 1, transports={"wan": "recording"}))
        self.assertEqual(
            [(context.node_name, context.link, context.traffic) for context in self.transport.contexts],
            [("server1", "wan", "gossip"), ("server1", "wan", "calls")],
        )

    @slow
    def test_serverAt(self) -> None:
        """Servers are found by both ports, at their new address after a move, and not after they are reaped."""
        cluster = self.start(self.make(datacenters=2, transports={"wan": "recording"}))
        server_at = self.transport.contexts[0].server_at
        remote, name = cluster["dc2-server1"], ServerName("dc2-server1", "dc2")
        self.assertEqual([server_at("10.1.0.1", port) for port in (8300, 8301, 8302)], [name, None, name])
        remote.kill()
        cluster.advance(150)
        self.assertEqual(server_at("10.1.0.1", 8302), name)
        remote.start("10.1.0.9")
        cluster.advance(30)
        self.assertEqual([server_at(host, 8302) for host in ("10.1.0.1", "10.1.0.9")], [None, name])
        remote.kill()
        cluster.advance(150)
        cluster["server1"].ask("PUT", "/v1/agent/force-leave/dc2-server1.dc2?wan=1&prune=1")
        cluster.advance(30)
        self.assertIsNone(server_at("10.1.0.9", 8302))

    def test_twistedInMemory(self) -> None:
        """A configuration with C{twisted} runs in a simulation, too."""
        cluster = self.start(self.make(1, 1, transports=dict.fromkeys(ALL_LINKS, "twisted")))
        self.assertEqual(cluster["client1"].ask("PUT", "/v1/kv/a").status, 200)


@slow
class ReportTests(ClusterCase):
    """What the agent says about its links."""

    def warnings(self) -> list[str]:
        return [line for line in self.log if line.startswith("The WAN link has no TLS")]

    def test_self(self) -> None:
        """
        C{/v1/agent/self} names the transport of each link that the agent has. A password in a transport's options is
        neither there nor in the log.
        """
        cluster = self.start(self.make(1, 1, 2, transports={**ALL_LINKS, "rpc": "direct"}))
        names = {"lan": "recording", "rpc": "direct", "clients": "recording"}
        for agent, expected in (("server1", {**names, "wan": "recording"}), ("client1", names)):
            response = cluster[agent].ask("GET", "/v1/agent/self")
            self.assertEqual(response.json()["Stats"]["transports"], expected)
            self.assertNotIn("s3cret", response.text + "".join(self.log))

    def test_singleDatacenter(self) -> None:
        """A WAN pool without TLS causes no warning and no finding while there is no other datacenter."""
        cluster = self.start(self.make(3, ports={"serf_wan": 8302}))
        self.assertEqual((self.findings(cluster["server1"]), self.warnings()), ({}, []))

    def test_configuredToJoin(self) -> None:
        """
        A server with C{retry_join_wan} and without TLS logs one warning and has the finding C{wan-without-tls}, before
        it reaches another datacenter.
        """
        cluster = self.start(self.make(ports={"serf_wan": 8302}, retry_join_wan=["10.9.9.9"]))
        self.assertEqual(len(self.warnings()), 1)
        self.assertIn("server1 has no TLS", self.findings(cluster["server1"])["wan-without-tls"])

    def test_joinedByAnother(self) -> None:
        """A server without settings for the WAN warns once when it is joined. Client agents show the finding, too."""
        cluster = self.make(1, 1, 2)
        cluster["server1"].configuration["retry_join_wan"] = []
        self.start(cluster)
        self.assertEqual(len(self.warnings()), 2)
        self.assertIn("its calls and gossip.", self.findings(cluster["client1"])["wan-without-tls"])

    @slow
    def test_doctorWithoutUDP(self) -> None:
        """With C{tls}, no port counts as closed, and the probes of the ports leave no warning in the log."""
        tls = {"internal_rpc": self.files(SERVER) | VERIFIED}
        transports = {"lan": "tls", "wan": "tls"}
        cluster = self.make(3, 1, tls=tls, ports={"serf_wan": 8302}, transports=transports)
        for agent in cluster.agents.values():
            agent.wall_offset = openssl_time() - BEGAN_UTC - cluster.clock.now
        self.start(cluster)
        cluster.advance(10)
        self.log.clear()
        self.assertEqual(self.findings(cluster["client1"]), {})
        cluster.advance(15)
        self.assertEqual([line for line in self.log if "TLS" in line or "tls" in line], [])

    def test_encryption(self) -> None:
        """
        The finding C{wan-without-tls} and its warning name the unencrypted traffic: calls without TLS, or gossip
        without an enforced key. Neither appears if both are encrypted, or if the transport is secure.
        """
        tls = {"tls": {"internal_rpc": self.files(SERVER) | VERIFIED}}
        for configuration, traffic in (
            (tls, "its gossip."),
            ({"encrypt": KEY}, "its calls."),
            (
                {**tls, "encrypt": KEY, "encrypt_verify_incoming": False, "encrypt_verify_outgoing": False},
                "its gossip.",
            ),
            ({**tls, "encrypt": KEY}, ""),
            ({"transports": {"wan": "recording secure=yes"}}, ""),
        ):
            self.log.clear()
            cluster = self.start(self.make(ports={"serf_wan": 8302}, retry_join_wan=["10.9.9.9"], **configuration))
            cause = self.findings(cluster["server1"]).get("wan-without-tls", "")
            self.assertEqual(cause.partition("change ")[2], traffic, configuration)
            self.assertEqual([traffic in line for line in self.warnings()], [True] if traffic else [])
