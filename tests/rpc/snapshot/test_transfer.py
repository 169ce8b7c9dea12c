"""Snapshots between two hosts on a simulated network."""

import gzip
from io import BytesIO
from typing import Any
from unittest.mock import patch

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import CancelledError, Deferred

from tests import tries, vectors
from tests.rpc.connections import no_tls
from tests.rpc.snapshot.fake_door import PIECE, Door, archive_of
from tests.rpc.wire import PEER, WireCase
from txconsul.errors import CallLost, RemoteError, ServerUnreachable
from txconsul.net.memory.stream import MemoryStream
from txconsul.records.codec import gomsgpack
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.operator.snapshot_requests import SnapshotRequest
from txconsul.rpc.dialer import Dialer
from txconsul.rpc.pieces import STUCK_SECONDS, TURN_BYTES_MAX
from txconsul.rpc.snapshot.client import RemoteArchive, SnapshotClient
from txconsul.rpc.snapshot.incoming_archive import INCOMING_BYTES_MAX
from txconsul.rpc.snapshot.messages import MESSAGE_BYTES_MAX, HeaderReader, Op, SnapshotOptions, SnapshotReply
from txconsul.rpc.snapshot.server import OPERATIONS_MAX, SILENCE_TIMEOUT, SnapshotServer
from txconsul.storage.large_files import ScratchFile


class Operations:
    """Saving and restoring at another server."""

    def setUp(self) -> None:
        """Also serve byte 5."""
        super().setUp()
        self.door = Door()
        SnapshotServer(self.clock, self.door, self.port.warnings, ScratchFile).register(self.port)  # type: ignore[arg-type]
        self.asker = SnapshotClient(self.clock, Dialer(self.client, no_tls))

    def save(self, token: str = "") -> Deferred[RemoteArchive]:
        """Request the state."""
        answer = self.asker.save(PEER, SnapshotRequest("dc1", True), token, self.sized)
        self.settle()
        return answer

    def take(self, saved: RemoteArchive) -> bytes:
        """Return a whole archive, read piece by piece."""
        found = b""
        for piece in saved.pieces:
            if isinstance(piece, Deferred):
                self.settle()
                piece = self.successResultOf(piece)
            found += piece
        return found

    def test_save(self) -> None:
        """The archive and the request are transmitted unchanged."""
        saved = self.successResultOf(self.save("secret"))
        self.assertEqual(saved.index, 7)
        self.assertEqual(self.take(saved), b"".join(self.door.pieces))
        ((method, request, context),) = self.door.asked
        self.assertEqual((method, request), ("Snapshot.Save", SnapshotRequest("dc1", True)))
        self.assertEqual(context.token, "secret")
        self.assertRegex(context.source, r"^10\.0\.0\.2:\d+$")
        self.settle()
        self.assertEqual(self.connections, 0)

    def test_backPressure(self) -> None:
        """Only as much is produced and buffered as the reader needs; in the end, all data arrives."""
        self.door.pieces = archive_of(500)
        saved = self.successResultOf(self.save())
        self.settle(5.0)
        self.assertLess(self.door.given * len(PIECE), 2 * TURN_BYTES_MAX + 4 * INCOMING_BYTES_MAX)
        self.assertEqual(self.take(saved), b"".join(self.door.pieces))

    def test_kernelBuffer(self) -> None:
        """The server limits its kernel's buffer, so that the progress of a slow reader shows."""
        with patch.object(MemoryStream, "limit_kernel_buffer", create=True) as limit:
            self.successResultOf(self.save())
        limit.assert_called_once()

    def test_piecesThatAreNotThereYet(self) -> None:
        """
        If the server must wait for a piece of the archive, the reader gets the earlier data, then a Deferred, and the
        rest once the piece has arrived.
        """
        late: Deferred[bytes] = Deferred()
        whole = b"".join(self.door.pieces)
        self.door.pieces = [whole[:1], late, whole[2:]]
        saved = self.successResultOf(self.save())
        self.assertEqual(next(saved.pieces), whole[:1])
        waiting = next(saved.pieces)
        self.assertNoResult(waiting)
        late.callback(whole[1:2])
        self.settle()
        self.assertEqual(self.successResultOf(waiting) + self.take(saved), whole[1:])

    def test_unwanted(self) -> None:
        """Closing an archive stops its production on the other side."""
        self.door.pieces = archive_of(500)
        saved = self.successResultOf(self.save())
        next(saved.pieces)
        saved.pieces.close()  # type: ignore[attr-defined]
        self.settle()
        self.assertTrue(self.door.closed)
        self.assertEqual(self.connections, 0)

    def test_breaksOff(self) -> None:
        """An archive that cannot be completed is reported as incomplete."""
        self.door.breaks = True
        self.door.pieces.pop()
        saved = self.successResultOf(self.save())
        self.settle()
        self.assertRaises(CallLost, self.take, saved)
        self.assertEqual(len(self.flushLoggedErrors(OSError)), 1)

    def test_cutWithOrderlyClose(self) -> None:
        """An archive is incomplete without its last byte, however the connection ends. A damaged one is refused."""
        whole = b"".join(self.door.pieces)
        for data in (b"", whole[:100], whole[:-1], whole[:100] + b"?" + whole[101:]):
            self.door.pieces = [data]
            self.assertRaises(CallLost, self.take, self.successResultOf(self.save()))

    def test_silentServer(self) -> None:
        """A download fails if the server stops sending."""
        self.door.pieces = [Deferred()]
        pieces = self.successResultOf(self.save()).pieces
        waiting = next(pieces)
        self.clock.advance(STUCK_SECONDS)
        self.settle()
        self.successResultOf(waiting)
        self.assertRaises(CallLost, next, pieces)

    def test_unpackedInSteps(self) -> None:
        """Data that expands much is checked in many pieces, so that other work has its turn."""
        self.door.pieces = [gzip.compress(bytes(1 << 22))]
        pieces = list(self.successResultOf(self.save()).pieces)
        self.assertEqual([b"".join(pieces)], self.door.pieces)
        self.assertGreater(len(pieces), 30)

    def test_refused(self) -> None:
        """If the server refuses a save, the caller gets a L{RemoteError} with the server's text."""
        error = self.failureResultOf(self.save("bad"), RemoteError).value
        self.assertEqual(str(error), "Permission denied")

    def test_cancel(self) -> None:
        """Cancelling a pending save also cancels the operation on the server, and closes the connection."""
        saved = self.save("slow")
        saved.cancel()
        self.failureResultOf(saved, CancelledError)
        self.settle()
        self.assertEqual(self.door.cancelled, self.door.waiting)
        self.assertEqual(self.connections, 0)

    def test_unreachable(self) -> None:
        """A save fails with L{ServerUnreachable} if the server's port is closed."""
        self.listening.stopListening()
        self.failureResultOf(self.save(), ServerUnreachable)

    def test_lost(self) -> None:
        """A save fails with L{CallLost} if the server closes the connection before it responds."""
        saved = self.save("slow")
        self.port.stop()
        self.settle()
        self.failureResultOf(saved, CallLost)

    def test_restore(self) -> None:
        """An archive of any length is transmitted, and the response is sent when it is restored."""
        archive = BytesIO(PIECE * 300)
        restored = self.asker.restore(PEER, SnapshotRequest("dc1", archive=archive), "secret", self.sized)
        self.until(lambda: restored.called)
        self.assertEqual(self.successResultOf(restored), ("a notice",))
        self.assertEqual(self.door.restored, [PIECE * 300])
        self.assertEqual([call[0] for call in self.door.asked], ["Agent.AuthorizeLarge", "Snapshot.Restore"])
        self.assertTrue(self.door.asked[1][1].archive.closed)
        self.assertFalse(archive.closed)

    def test_restoreRefused(self) -> None:
        """If the server refuses a restore, the caller gets a L{RemoteError}."""
        restored = self.asker.restore(PEER, SnapshotRequest("dc1", archive=BytesIO(b"x")), "bad", self.sized)
        self.settle()
        self.failureResultOf(restored, RemoteError)

    def test_restoreCutShort(self) -> None:
        """An incomplete archive is not restored."""
        raw = self.raw()
        raw.send(b"\x05" + gomsgpack.encode(SnapshotOptions(op=Op.RESTORE)) + b"half")
        self.settle()
        raw.transport.abortConnection()  # type: ignore[union-attr]
        self.settle()
        self.assertEqual(self.door.asked, [])

    def test_aRestoreThatBeganGoesOn(self) -> None:
        """A disconnect does not stop a restore that has begun."""
        restored = self.asker.restore(PEER, SnapshotRequest("dc1", archive=BytesIO(b"x")), "slow", self.sized)
        self.settle()
        restored.cancel()
        self.failureResultOf(restored, CancelledError)
        self.settle()
        self.assertEqual(self.door.cancelled, [])
        self.door.waiting[0].callback(())

    def test_silence(self) -> None:
        """A connection without data is closed."""
        raw = self.raw()
        raw.send(b"\x05\x84")
        self.settle()
        self.assertEqual(self.connections, 1)
        self.clock.advance(SILENCE_TIMEOUT)
        self.settle()
        self.assertTrue(raw.lost)

    def test_notTaken(self) -> None:
        """An archive that is not read is dropped after a timeout."""
        self.door.pieces = archive_of(500)
        raw = self.raw()
        raw.transport.pauseProducing()  # type: ignore[union-attr]
        raw.send(b"\x05" + gomsgpack.encode(SnapshotOptions()))
        self.settle()
        self.assertFalse(self.door.closed)
        self.clock.advance(STUCK_SECONDS)
        self.settle()
        self.assertEqual((self.door.closed, self.connections), (True, 0))

    def test_tooMany(self) -> None:
        """
        A save beyond C{OPERATIONS_MAX} concurrent ones is refused with "try again later", and a new one succeeds after
        another was closed.
        """
        self.door.pieces = archive_of(500)
        saved = [self.save() for _ in range(OPERATIONS_MAX)]
        self.assertIn("try again later", str(self.failureResultOf(self.save(), RemoteError).value))
        self.successResultOf(saved[0]).pieces.close()  # type: ignore[attr-defined]
        self.settle()
        self.successResultOf(self.save())

    def test_unknownOp(self) -> None:
        """An unknown operation is refused with a text."""
        raw = self.raw()
        raw.send(b"\x05" + gomsgpack.encode(SnapshotOptions(op=2)))
        self.settle()
        reply = gomsgpack.decode(SnapshotReply, raw.received)
        self.assertEqual(reply.error, "unrecognized snapshot op 2")


class HalfCloseTests(Operations, WireCase):
    """As with Consul."""

    sized = False

    @settings(max_examples=tries(5))
    @given(st.lists(st.binary(max_size=40), max_size=4))
    def test_anyBytes(self, pieces: list[bytes]) -> None:
        """After any bytes, the connection ends, and others are served."""
        self.setUp()
        raw = self.raw()
        raw.send(b"\x05" + b"".join(pieces))
        raw.transport.loseWriteConnection()  # type: ignore[union-attr]
        self.settle()
        self.assertTrue(raw.lost)
        self.assertEqual(self.take(self.successResultOf(self.save())), b"".join(self.door.pieces))


class SizedTests(Operations, WireCase):
    """Without a half-close."""

    sized = True

    def test_restoreCutShort(self) -> None:
        """An archive that is shorter than announced is not restored."""
        raw = self.raw()
        raw.send(b"\x05" + gomsgpack.encode(SnapshotOptions(op=Op.RESTORE, sized=True, archive_bytes=5)) + b"half")
        raw.transport.loseConnection()
        self.settle()
        self.assertEqual((self.door.asked, self.connections), ([], 0))


class MessageTests(WireCase):
    """The encoding of the messages."""

    def test_captured(self) -> None:
        """Messages of real programs are decoded and encoded to the same bytes, however they are split."""
        for vector in vectors.load("snapshot_rpc_captured"):
            sent = vectors.data(vector)
            kind: Any = SnapshotReply
            if "request" in vector["decoded"]:
                self.assertEqual(sent[0], 5)
                sent, kind = sent[1:], SnapshotOptions
            for size in (1, 10, len(sent)):
                beginning = HeaderReader()
                at, found = 0, None
                while found is None:
                    found = beginning.feed(sent[at : at + size], kind)
                    at += size
                message, rest = found
                written = gomsgpack.encode(message)
                self.assertEqual(written + rest, sent[:at])

    def test_tooLong(self) -> None:
        """A first message that is too long is refused."""
        beginning = HeaderReader()
        self.assertRaises(
            BadMessage,
            beginning.feed,
            b"\x81\xa5Token\xdb\x00\x10\x00\x00" + bytes(MESSAGE_BYTES_MAX),
            SnapshotOptions,
        )
