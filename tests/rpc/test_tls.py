"""Calls inside TLS on a simulated network."""

import gc
from io import BytesIO

from OpenSSL import SSL, crypto
from twisted.internet.defer import Deferred
from twisted.internet.ssl import CertificateOptions

from tests import slow
from tests.net.tls.issued import CA, SERVER, STRANGER
from tests.rpc.connections import disconnect, no_tls
from tests.rpc.snapshot.fake_door import Door, archive_of
from tests.rpc.wire import CLIENT, PEER, Raw, WireCase
from txconsul.errors import CallLost, ServerUnreachable
from txconsul.net.tls.certificates import Identity
from txconsul.net.tls.client import ClientTLS
from txconsul.records.operator.snapshot_requests import SnapshotRequest
from txconsul.rpc import call
from txconsul.rpc.dialer import DIAL_TIMEOUT, Dialer
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.snapshot.client import SnapshotClient
from txconsul.rpc.snapshot.server import SnapshotServer
from txconsul.rpc.yamux.stream import INITIAL_WINDOW
from txconsul.storage.large_files import ScratchFile


class Protected:
    """A port that requires TLS, but no client certificate."""

    required = True

    def __init__(self) -> None:
        self.incoming = self.insecure = CertificateOptions(
            privateKey=crypto.PKey.from_cryptography_key(SERVER[1]),
            certificate=crypto.X509.from_cryptography(SERVER[0]),
        )

    def server_problem(self, connection: object) -> str:
        """See L{PortTLS<txconsul.rpc.server_port_protocols.PortTLS>}."""
        return ""


class TLSTests(WireCase):
    """The server port with byte 3."""

    def setUp(self) -> None:
        """Create a server that requires TLS."""
        super().setUp()
        self.port.tls = Protected()
        self.pool = self.trusting(CA[0])

    def trusting(self, authority: object, name: str = "localhost") -> ConnectionPool:
        """Return a pool that trusts a CA, and requires a server name."""
        tls = ClientTLS(Identity(trusted=(crypto.X509.from_cryptography(authority),)))  # type: ignore[arg-type]
        return ConnectionPool(self.clock, Dialer(self.client, lambda datacenter: tls.creator(name)))

    def test_calls(self) -> None:
        """Calls succeed on one connection, also those that need many windows."""
        large = b"\xdb\x00\x10\x00\x00" + bytes(4 * INITIAL_WINDOW)
        for body in (b"\x80", large):
            called = self.pool.call(PEER, "Test.Echo", body)
            self.until(lambda one=called: one.called)  # type: ignore[misc]
            self.assertEqual(self.successResultOf(called), body)
        self.assertEqual(len(self.calling.active), 1)
        disconnect(self.pool, PEER)
        self.until(lambda: not self.connections)

    def test_snapshots(self) -> None:
        """
        A snapshot is saved and restored: the archive ends with a half close, and the response uses the other direction.
        """
        door = Door()
        door.pieces = archive_of(200)
        SnapshotServer(self.clock, door, self.port.warnings, ScratchFile).register(self.port)  # type: ignore[arg-type]
        asker = SnapshotClient(self.clock, self.pool.dialer)
        saving = asker.save(PEER, SnapshotRequest("dc1"), "")
        self.until(lambda: saving.called)
        saved, archive = self.successResultOf(saving), b""
        for piece in saved.pieces:
            if isinstance(piece, Deferred):
                self.until(lambda one=piece: one.called)  # type: ignore[misc]
                piece = self.successResultOf(piece)
            archive += piece
        self.assertEqual(archive, b"".join(door.pieces))
        restoring = asker.restore(PEER, SnapshotRequest("dc1", archive=BytesIO(archive)), "")
        self.until(lambda: restoring.called)
        self.assertEqual(self.successResultOf(restoring), ("a notice",))
        self.assertEqual(door.restored, [archive])
        self.until(lambda: not self.connections)

    def test_withoutCertificate(self) -> None:
        """
        A client without a certificate can make a call inside TLS by starting with the byte C{TLS_INSECURE}. A dialer
        without TLS settings cannot open such a connection.
        """
        self.port.protocols[FirstByte.TLS_INSECURE] = self.calling.single
        asking, dialled = Raw(), []
        self.pool.dialer.dial(PEER, FirstByte.TLS_INSECURE, asking).addCallback(dialled.append)
        self.until(lambda: dialled)
        asking.send(call.request(1, "Test.Echo", b"\x80"))
        self.until(lambda: asking.received)
        self.assertEqual(self.calls, [("Test.Echo", b"\x80")])
        self.failureResultOf(Dialer(self.client, no_tls).dial(PEER, FirstByte.TLS_INSECURE, Raw()), ServerUnreachable)

    def test_serversDoNotWait(self) -> None:
        """
        While the queue of TLS handshakes is stalled, a connection from an ordinary host waits, but one from a known
        server's host is served at once.
        """
        self.patch(self.port.handshakes, "run", lambda step, is_first: None)
        waiting = self.call("Test.Echo", b"\x80")
        self.assertNoResult(waiting)
        self.port.server_hosts = frozenset([CLIENT])
        self.pool = self.trusting(CA[0])
        self.assertEqual(self.successResultOf(self.call("Test.Echo", b"\x80")), b"\x80")

    @slow
    def test_freedWithoutCollector(self) -> None:
        """Both sides of a closed connection are freed at once: the collector never looks at long-lived objects."""
        gc.collect()
        gc.disable()
        self.addCleanup(gc.enable)
        before = set(SSL.Connection._reverse_mapping)
        self.successResultOf(self.call("Test.Echo", b"\x80"))
        self.assertEqual(len(set(SSL.Connection._reverse_mapping) - before), 2)
        self.port.stop()
        self.settle()
        self.assertEqual(set(SSL.Connection._reverse_mapping) - before, set())

    def test_untrusted(self) -> None:
        """If a server's certificate is not trusted, or has another name, no data is sent."""
        for pool, why in (
            (self.trusting(STRANGER[0]), "certificate signed by unknown authority"),
            (self.trusting(CA[0], "server.dc1.consul"), "certificate is not valid for server.dc1.consul"),
        ):
            self.pool = pool
            called = self.pool.call(PEER, "Test.Echo", b"\x80")
            self.until(lambda one=called: one.called)  # type: ignore[misc]
            self.assertIn(why, str(self.failureResultOf(called, ServerUnreachable).value))
        self.assertEqual(self.calls, [])
        self.until(lambda: not self.connections)
        self.assertEqual(self.pool.peers, [])

    def test_handshakeThatDoesNotEnd(self) -> None:
        """A server that stops in the middle of the handshake is disconnected."""
        self.port.buildProtocol = lambda address: Raw()  # type: ignore[method-assign]
        called = self.pool.call(PEER, "Test.Echo", b"\x80")
        self.until(lambda: called.called, DIAL_TIMEOUT + 1.0)
        error = self.failureResultOf(called, ServerUnreachable).value
        self.assertEqual(str(error), f"failed to get conn: dial tcp {PEER.address}: i/o timeout")
        self.until(lambda: not self.connections)

    def test_givenUp(self) -> None:
        """Stopping during the handshake ends the connection."""
        self.port.buildProtocol = lambda address: Raw()  # type: ignore[method-assign]
        called = self.pool.call(PEER, "Test.Echo", b"\x80")
        self.settle()
        stopped = self.pool.stop()
        self.failureResultOf(called, ServerUnreachable)
        self.successResultOf(stopped)
        self.until(lambda: not self.connections)

    def test_withoutTls(self) -> None:
        """A client without TLS is refused."""
        self.pool = ConnectionPool(self.clock, Dialer(self.client, no_tls))
        called = self.call("Test.Echo", b"\x80")
        self.failureResultOf(called, CallLost)
        self.assertEqual(self.calls, [])
