"""The network of the transport C{twisted} behaves as the default one."""

import os
import socket
import stat
from typing import Any

from twisted.internet import reactor
from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred
from twisted.internet.error import CannotListenError
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.trial.unittest import TestCase

from txconsul.net.direct import DirectNetwork
from txconsul.testing.contracts.networks import SocketContract
from txconsul.testing.contracts.streams import Collector, Echo
from txconsul.transports.twisted_network import TwistedNetwork


class TwistedNetworkTests(SocketContract, TestCase):
    """The contract, and what Twisted's endpoints do differently."""

    def make_network(self) -> Any:
        return TwistedNetwork(DirectNetwork(reactor))

    async def accept(self, interface: str) -> Any:
        """Connect to 127.0.0.1. Return the client, the server's transport, and the address that its factory got."""
        accepted: Deferred[Any] = Deferred()

        class Server(Protocol):
            def connectionMade(self) -> None:
                accepted.callback(self.transport)

        addresses = []
        factory = Factory()
        self.patch(factory, "buildProtocol", lambda address: addresses.append(address) or Server())
        network = self.make_network()
        port = await self.listen(network, f"tcp:0:interface={interface}", factory)
        client = await network.connect(f"tcp:127.0.0.1:{port.getHost().port}", Factory.forProtocol(Collector))
        return client, (await accepted), addresses[0]

    async def test_mappedAddress(self) -> None:
        """An IPv4 client of an IPv6 socket, as on a wildcard address, has its IPv4 address. Writes are not delayed."""
        try:
            client, transport, address = await self.accept(r"\:\:ffff\:127.0.0.1")
        except CannotListenError:
            self.skipTest("no IPv6 here")
        self.assertEqual([address, transport.getPeer()], [client.transport.getHost()] * 2)
        self.assertIsInstance(transport.getHost(), IPv4Address)
        self.assertTrue(transport.getTcpNoDelay() and transport.getTcpKeepAlive())
        self.assertTrue(client.transport.getTcpNoDelay())
        transport.loseConnection()
        await client.ended

    async def test_closeWithPausedProducer(self) -> None:
        """A connection closes after its last byte, although its producer is still registered."""
        client, transport, _ = await self.accept("127.0.0.1")

        class Producer:
            pauseProducing = resumeProducing = stopProducing = lambda self: None

        transport.registerProducer(Producer(), True)
        transport.write(bytes(1 << 20))
        transport.loseConnection()
        self.assertEqual(len(await client.ended), 1 << 20)

    async def test_unixSocket(self) -> None:
        """A Unix socket that was left behind is replaced, and gets its mode. It may be deleted before the stop."""
        path = os.path.relpath(self.mktemp())
        with socket.socket(socket.AF_UNIX) as left:
            left.bind(path)
        port = await self.make_network().listen(f"unix:{path}:mode=640", Factory.forProtocol(Echo))
        self.assertEqual(stat.S_IMODE(os.stat(path).st_mode), 0o640)
        os.unlink(path)
        await port.stopListening()

    async def test_datagramsAreLost(self) -> None:
        """Datagrams that cannot be sent raise no error, also after the stop."""
        sender: Any = DatagramProtocol()
        port = await self.make_network().datagrams("udp:0:interface=127.0.0.1", sender)
        transport, own = sender.transport, ("127.0.0.1", port.getHost().port)
        transport.write(b"other family", ("::1", own[1]))
        transport.write(bytes(70000), own)
        await port.stopListening()
        transport.write(b"closed", own)
