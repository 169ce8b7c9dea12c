"""A DNS server on sockets."""

from twisted.internet import reactor
from twisted.internet.error import CannotListenError
from twisted.names.client import Resolver
from twisted.trial.unittest import TestCase

from tests.api.dns.asking import Asking
from tests.waiting import DEADLINE_SECONDS
from txconsul.api.dns.server import DNSServer
from txconsul.net.direct import DirectNetwork


class ListeningTestCase(TestCase):
    """A test with a server that listens for UDP and TCP."""

    async def setUp(self) -> None:
        """An edge that listens."""
        self.asking = Asking(enable_truncate=True)
        self.asking.service("n1", "10.0.0.1", "web", 8080)
        self.asking.register("n1", "10.0.0.1", node_meta={"rack": "r1"})
        for number in range(40):
            self.asking.service(f"m{number}", f"10.1.0.{number}", "many")
        await self.listen(self.asking.server)

    async def listen(self, server: DNSServer) -> None:
        """Find a port that is free for both UDP and TCP."""
        network = DirectNetwork(reactor)
        tcp = None
        while tcp is None:
            udp = await network.datagrams("udp:0:interface=127.0.0.1", server.datagrams())
            self.port = udp.getHost().port
            try:
                tcp = await network.listen(f"tcp:{self.port}:interface=127.0.0.1", server.streams)
            except CannotListenError:
                await udp.stopListening()
        self.addCleanup(udp.stopListening)
        self.addCleanup(tcp.stopListening)
        self.addCleanup(server.stop)
        self.resolver = Resolver(servers=[("127.0.0.1", self.port)], timeout=(DEADLINE_SECONDS,))
