"""Connections that have ended are freed without the cycle collector, which skips the objects that it has frozen."""

import gc

from twisted.internet.protocol import Protocol

from tests import slow
from tests.agent.certificates.issued import SERVER, Files
from tests.net.live_objects import count
from tests.rpc.connections import no_tls
from txconsul.errors import ServerUnreachable
from txconsul.net.dialing import TLSHandshake
from txconsul.net.grpc.client import SinglePing
from txconsul.net.tls.client import ClientTLS
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.frame_link import FrameLink, _ClientConnection
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.stream_link import StreamLink
from txconsul.rpc.yamux.connection import Multiplex
from txconsul.testing import MemoryCluster


@slow
class ConnectionTests(Files):
    """The collector is off."""

    def setUp(self) -> None:
        super().setUp()
        configuration = {"ports": {"grpc_tls": 8503}, "tls": {"grpc": self.files(SERVER)}}
        self.cluster = MemoryCluster(configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.server = self.cluster["server1"]
        self.addCleanup(gc.enable)
        gc.disable()

    def test_http2(self) -> None:
        """
        After an H2PING check with TLS is deregistered, no object of its handshakes or pings remains, without any
        collection.
        """
        before = count(TLSHandshake), count(SinglePing)
        check = {"Name": "ping", "H2PING": f"{self.server.address}:8503", "TLSSkipVerify": True, "Interval": "1s"}
        self.server.ask("PUT", "/v1/agent/check/register", check)
        self.cluster.advance(5.0)
        self.assertEqual(self.server.ask("GET", "/v1/agent/checks").json()["ping"]["Status"], "passing")
        self.server.ask("PUT", "/v1/agent/check/deregister/ping")
        self.cluster.advance(60.0)
        self.assertEqual((count(TLSHandshake), count(SinglePing)), before)

    def test_failedDial(self) -> None:
        """The protocol of a refused dial is freed, even if the garbage collector froze it while the dial waited."""

        class Unused(Protocol):
            """Is never connected."""

        dialer = Dialer(self.cluster.client, lambda datacenter: ClientTLS(verify=False).creator(None))
        dialed = dialer.dial(Peer("server1", f"{self.server.address}:1"), FirstByte.RAFT, Unused())
        self.addCleanup(gc.unfreeze)
        gc.freeze()
        self.cluster.advance(1.0)
        self.failureResultOf(dialed, ServerUnreachable)
        del dialed
        gc.collect()
        gc.unfreeze()
        self.assertEqual(count(Unused), 0)

    def test_failedLink(self) -> None:
        """
        The pool's connection objects for a refusing server are freed, even if the garbage collector froze them
        meanwhile.
        """
        kinds = FrameLink, _ClientConnection, StreamLink, Multiplex
        before = [*map(count, kinds)]
        pool = ConnectionPool(self.cluster.clock, Dialer(self.cluster.client, no_tls))
        peer = Peer("server1", f"{self.server.address}:1")
        calls = [pool.call(peer, "Status.Ping", b"", framed=framed) for framed in (False, True)]
        self.addCleanup(gc.unfreeze)
        gc.freeze()
        self.cluster.advance(1.0)
        while calls:
            self.failureResultOf(calls.pop(), ServerUnreachable)
        gc.collect()
        gc.unfreeze()
        self.assertEqual([*map(count, kinds)], before)
