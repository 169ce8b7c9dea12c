"""C{TransportContract} and whole agents give the same verdict on small right and wrong transports."""

from itertools import combinations

from twisted.internet.defer import Deferred, fail
from twisted.internet.error import ConnectError
from twisted.internet.task import Clock
from twisted.protocols.policies import ProtocolWrapper
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests import long_search, slow
from tests.transports.wrappers import Encoded, Layered, Serving, SinglePortEncoding, WrappedNetwork, Wrapping
from txconsul.net.http_client.client import request
from txconsul.net.tls.certificates import TLSUnusable
from txconsul.testing import MemoryCluster
from txconsul.testing.contracts import TransportContract


class Connecting(Wrapping):
    """Has its own C{connect(below, description, factory)}."""

    def __init__(self, connect):
        self._connect = connect

    def network(self, options, below, context):
        connect = self._connect
        return type("Network", (WrappedNetwork,), {"connect": lambda _, *given: connect(below, *given)})(below)


def only_if(accepts):
    return Connecting(lambda below, to, factory: below.connect(to, factory) if accepts(to) else fail(ConnectError()))


async def connect_in_coroutine(below, description, factory):
    return await below.connect(description, factory)


#: A transport, its links, and whether it works.
TRANSPORTS = {
    "encodes, with the marker": (SinglePortEncoding(), ["wan"], True),
    "encodes, also on rpc": (Wrapping(Encoded), ["rpc", "wan"], True),
    "encodes, with neither": (Wrapping(Encoded), ["wan"], False),
    "keeps the bytes": (Wrapping(), ["wan"], True),
    "connects in a coroutine": (Connecting(connect_in_coroutine), ["wan"], True),
    "reads only named arguments": (only_if(lambda to: "host=" in to), ["wan"], True),
    "reads only positional arguments": (only_if(lambda to: "=" not in to), ["wan"], False),
    "knows no timeout": (only_if(lambda to: "timeout=" not in to), ["rpc", "wan"], False),
}

#: Each choice of links, and whether it works with a transport that changes the bytes: without and with a single port.
LINKS = {
    links: ("clients" not in links and ("wan" not in links or "rpc" in links), "clients" not in links)
    for count in range(1, 5)
    for links in combinations(("lan", "rpc", "wan", "clients"), count)
}


class Sharing(WrappedNetwork):
    """Behaves as if all connections were in the first one. A careful one drops that when a connect is cancelled."""

    is_careful = False
    _first = ()

    def connect(self, description, factory):
        if any(stream.is_forgotten for stream in self._first):
            return Deferred(lambda _: self.is_careful and self._first.clear())
        return super().connect(description, factory).addCallback(self._remember)

    def _remember(self, protocol):
        self._first = self._first or list(self.original.streams)[-1:]
        return protocol


class EndsWhenEmpty(ProtocolWrapper):
    def write(self, data):
        if data:
            super().write(data)
        else:
            self.loseConnection()


class AddsTrailer(ProtocolWrapper):
    def loseConnection(self):
        self.write(b"trailer")
        super().loseConnection()


class Mutual(Layered):
    """The manual's recipe for mutual TLS."""

    def wrap_client(self, endpoint, options, context, clock, is_client=True):
        tls = context.tls.mutual("servers" if context.link == "wan" else "datacenter")
        return endpoint.wrapped(lambda factory: TLSMemoryBIOFactory(tls, is_client, factory, clock=clock))

    def wrap_server(self, *arguments):
        return self.wrap_client(*arguments, is_client=False)


class VerdictTests(SynchronousTestCase):
    def complaint(self, provider, links, test="test_streams"):
        """Run one test of the contract, and return its error; empty if it passes."""
        attributes = {"links": links, "make_provider": lambda _: provider}
        case = type("Tests", (TransportContract, SynchronousTestCase), attributes)(test)
        running = Deferred.fromCoroutine(getattr(case, test)())
        return self.successResultOf(running.addCallbacks(lambda _: "", lambda reason: repr(reason.value)))

    def federates(self, provider, links):
        settings = {"transports": dict.fromkeys(links, provider.name)}
        with MemoryCluster(datacenters=("dc1", "dc2"), configuration=settings, plugins=[provider]) as cluster:
            cluster.advance(5)
            return cluster["server1"].ask("PUT", "/v1/kv/a?dc=dc2").status == 200

    @slow
    def test_sameVerdict(self):
        """
        Each transport in C{TRANSPORTS} passes the contract's test of streams exactly if two datacenters can forward a
        write with it.
        """
        for name, (provider, links, works) in TRANSPORTS.items():
            verdicts = not self.complaint(provider, links), self.federates(provider, links)
            self.assertEqual(verdicts, (works, works), name)

    def writes(self, provider, links):
        """Return whether a write passes from a client agent to the last datacenter."""
        names = ("dc1", "dc2") if "wan" in links else ("dc1",)
        cluster = MemoryCluster(1, 1, datacenters=names, plugins=[provider])
        self.addCleanup(cluster.stop)
        for agent in cluster.agents.values():
            agent.configuration["transports"] = {one: provider.name for one in links if agent.is_server or one != "wan"}
            agent.start()
        cluster.advance(10)
        to, statuses = f"tcp:{cluster['client1'].address}:8500", []
        writing = request(cluster.client, to, "PUT", f"/v1/kv/a?dc={names[-1]}", b"")
        writing.addCallbacks(lambda response: statuses.append(response.status), lambda _: None)
        cluster.advance(10)
        return statuses == [200]

    def assert_verdicts(self, provider, links, works):
        complaint = self.complaint(provider, links) or self.complaint(provider, links, "test_cluster")
        self.assertEqual((not complaint, self.writes(provider, links)), (works, works), (links, complaint))

    @slow
    def test_oneDatacenter(self):
        """
        A transport that encodes its bytes on the links C{lan} and C{rpc} passes the contract, and a client agent can
        write with it.
        """
        self.assert_verdicts(Wrapping(Encoded), ("lan", "rpc"), True)

    @long_search
    def test_allLinks(self):
        """
        For each combination of links, a plain, an encoding and a single-port transport pass the contract exactly if a
        client agent can write with them.
        """
        for links, (encoded, single_port) in LINKS.items():
            self.assert_verdicts(Wrapping(), links, True)
            self.assert_verdicts(Wrapping(Encoded), links, encoded)
            self.assert_verdicts(SinglePortEncoding(), links, single_port)

    def test_emptyWrite(self):
        """The contract fails a transport on the link C{rpc} that closes the connection on an empty write."""
        self.assertIn("skip empty data", self.complaint(Layered(EndsWhenEmpty), ["rpc"], "test_emptyWrite"))

    def test_noEmptyWriteInGossip(self):
        """
        The contract accepts a transport that closes the connection on an empty write if it is only for the gossip link
        C{lan}.
        """
        self.assertEqual(self.complaint(Layered(EndsWhenEmpty), ["lan"], "test_emptyWrite"), "")

    def test_callsNeedCertificate(self):
        """
        The contract fails a mutual TLS transport on C{rpc} or C{wan} for a caller without a certificate, and advises
        setting C{needs_certificate_files}.
        """
        for link in ("rpc", "wan"):
            complaint = self.complaint(Mutual(), [link], "test_callerWithoutCertificate")
            self.assertIn("set needs_certificate_files = True", complaint)
            self.assertEqual(len(self.flushLoggedErrors(TLSUnusable)), 1)

    def test_gossipNeedsCertificate(self):
        """
        The contract's test of a caller without a certificate accepts a mutual TLS transport that is only for the link
        C{lan}.
        """
        self.assertEqual(self.complaint(Mutual(), ["lan"], "test_callerWithoutCertificate"), "")

    def test_onlyCertificateFiles(self):
        """
        With C{needs_certificate_files}, the contract's test of a caller without a certificate accepts a mutual TLS
        transport on C{rpc} and C{wan}.
        """
        self.patch(TransportContract, "needs_certificate_files", True)
        self.assertEqual(self.complaint(Mutual(), ["rpc", "wan"], "test_callerWithoutCertificate"), "")

    def test_changedBytes(self):
        """A wrong C{changes_bytes = False} is found at either end, and on each link."""
        for link, client, server in (
            ("lan", Encoded, Encoded),
            ("rpc", Encoded, ProtocolWrapper),
            ("rpc", ProtocolWrapper, Encoded),
            ("wan", AddsTrailer, AddsTrailer),
            ("clients", Encoded, Encoded),
        ):
            complaint = self.complaint(Layered(client, server, changes_bytes=False), [link], "test_unchangedBytes")
            self.assertIn("set changes_bytes = True", complaint)

    def test_defaultLinks(self):
        """A L{Layered} transport passes the contract's C{test_resolve} if the test case keeps the default C{links}."""
        self.assertEqual(self.complaint(Layered(), TransportContract.links, "test_resolve"), "")

    def test_ownLinks(self):
        """
        A L{Layered} transport fails the contract's C{test_resolve} if the test case lists all the default links itself.
        """
        self.assertIn("between agents", self.complaint(Layered(), list(TransportContract.links), "test_resolve"))

    def test_forgottenTunnel(self):
        """A transport passes only if it replaces a tunnel that a firewall has forgotten."""
        provider = Wrapping()
        provider.network = lambda options, below, context: Sharing(below)
        self.assertIn("is not replaced", self.complaint(provider, ["rpc"], "test_forgottenConnections"))
        self.patch(Sharing, "is_careful", True)
        self.assertEqual(self.complaint(provider, ["rpc"], "test_forgottenConnections"), "")

    def test_forgottenPackets(self):
        """A transport whose packets stop arriving fails the contract, although its new connections work."""

        class Network(WrappedNetwork):
            def datagrams(self, description, receiver):
                receive, end = receiver.datagramReceived, self.clock.seconds() + 1
                receiver.datagramReceived = lambda *packet: self.clock.seconds() < end and receive(*packet)
                return self.original.datagrams(description, receiver)

        provider = Wrapping()
        provider.network = lambda options, below, context: Network(below)
        self.assertIn("is not replaced", self.complaint(provider, ["lan"], "test_forgottenConnections"))

    def test_noFirewallWithReactor(self):
        """The contract skips its test of forgotten connections if the test case has a reactor of its own."""
        self.patch(TransportContract, "reactor", Clock())
        self.assertIn("SkipTest", self.complaint(Wrapping(), [], "test_forgottenConnections"))

    def test_callsAtLinkRPC(self):
        """A transport may change the bytes on wan if it is also set on rpc."""
        self.assertEqual(self.complaint(Wrapping(Encoded), ["rpc", "wan"], "test_stop"), "")

    def test_service(self):
        """
        The contract's C{test_stop} starts each network that is a service before using it, and stops it afterwards.
        """
        provider = Serving()
        self.assertEqual(self.complaint(provider, ["lan", "rpc"], "test_stop"), "")
        self.assertEqual([one.events for one in provider.networks], [["start", "use", "stop"]] * 4)

    def test_stopHangs(self):
        """The contract fails a transport whose service does not stop within 5 seconds."""
        self.assertIn("within 5 s", self.complaint(Serving(stop=Deferred), ["rpc"], "test_stop"))

    def test_listensOnce(self):
        """The contract's C{test_stop} accepts a network that can listen only once."""

        class Network(WrappedNetwork):
            def listen(self, description, factory):
                self.listen = None
                return super().listen(description, factory)

        provider = Wrapping()
        provider.network = lambda options, below, context: Network(below)
        self.assertEqual(self.complaint(provider, ["lan"], "test_stop"), "")

    @slow
    def test_namesBothWays(self):
        """
        If a transport encodes its bytes only on C{wan}, the contract's error names both remedies:
        C{ISinglePortNetwork}, or the link C{rpc}.
        """
        for test in ("test_streams", "test_cluster"):
            self.assertRegex(self.complaint(Wrapping(Encoded), ["wan"], test), "ISinglePortNetwork, or .* link rpc")


class SinglePortTests(TransportContract, TestCase):
    links = ("wan",)
    make_provider = SinglePortEncoding

    def setUp(self):
        """Add a host whose timer is not the transport's."""
        self.wire.host("relay", "10.0.0.9").clock.callLater(3600, lambda: None)
