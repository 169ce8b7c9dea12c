"""C{TransportContract} and whole agents give the same verdict on small right and wrong transports."""

from __future__ import annotations

from twisted.internet.defer import Deferred, fail
from twisted.internet.error import ConnectError
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests import slow
from tests.transports.wrappers import Encoded, SinglePortEncoding, WrappedNetwork, Wrapping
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
        for name, (provider, links, works) in TRANSPORTS.items():
            verdicts = not self.complaint(provider, links), self.federates(provider, links)
            self.assertEqual(verdicts, (works, works), name)

    def test_listensOnce(self):
        """An agent never listens again on a network that it has stopped."""

        class Network(WrappedNetwork):
            def listen(self, description, factory):
                self.listen = None
                return super().listen(description, factory)

        provider = Wrapping()
        provider.network = lambda options, below, context: Network(below)
        self.assertEqual(self.complaint(provider, ["lan"], "test_stop"), "")

    def test_namesBothWays(self):
        for test in ("test_streams", "test_cluster"):
            self.assertRegex(self.complaint(Wrapping(Encoded), ["wan"], test), "ISinglePortNetwork, or .* link rpc")


class SinglePortTests(TransportContract, TestCase):
    links = ("wan",)
    make_provider = SinglePortEncoding

    def setUp(self):
        """Add a host whose timer is not the transport's."""
        self.wire.host("relay", "10.0.0.9").clock.callLater(3600, lambda: None)
