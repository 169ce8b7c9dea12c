"""A check closes its socket, even if the server never closes its own."""

from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock

from tests.agent.checks.peers import PeerCase, secure
from tests.waiting import eventually
from txconsul.agent.checks.grace import CheckNetwork
from txconsul.agent.checks.grpc import GRPCCheck
from txconsul.agent.checks.ports import H2PingCheck, TCPCheck
from txconsul.net.tls.transport import TLSTransport


class ClosingTests(PeerCase):
    async def assert_closes(self, kind):
        """Run a check until its timeout. After the TLS handshake, nothing of the server reaches it."""
        address = await self.listen(Factory.forProtocol(Protocol), tls=True, protocols=(b"h2",))
        sockets, receive = [], TLSTransport.dataReceived

        def receive_only_handshake(tls, data):
            socket = tls.transport
            receive(tls, data)
            if tls._is_established:
                socket.pauseProducing()
                sockets.append(socket)

        self.patch(TLSTransport, "dataReceived", receive_only_handshake)
        network = CheckNetwork(self.network)
        network.clock = clock = Clock()
        result = kind(network, address, 60, secure()._replace(protocols=(b"h2",))).run()
        await eventually(lambda: sockets)
        clock.advance(60)
        await result
        self.assertTrue(sockets[0].disconnecting)
        await self.settled()

    async def test_tcp(self):
        """A TCP check closes after its handshake."""
        await self.assert_closes(TCPCheck)

    async def test_h2ping(self):
        """An HTTP/2 ping closes at its timeout."""
        await self.assert_closes(H2PingCheck)

    async def test_grpc(self):
        """A gRPC check closes at its timeout."""
        await self.assert_closes(GRPCCheck)
