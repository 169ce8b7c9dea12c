"""
Serve snapshots: byte 5 of the server port.

A connection carries one operation: the request, for a restore the archive, the response, for a save the archive. The
request has the size of its archive, or ends with a half-close.

Source: docs/internals/wire/rpc.md, section 7.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterator
from typing import BinaryIO

from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.interfaces import IAddress, IHalfCloseableProtocol, INegotiated, IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import CallLost, Cancelled, RequestRefused, RetryElsewhere, TooLarge, TxconsulError
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.net.fair_quota import FairQuota
from txconsul.net.remote_address import format_address, host_of
from txconsul.net.stream import limit_kernel_buffer, reset_if_cut
from txconsul.records.acl.requests import LargeRequest
from txconsul.records.codec import gomsgpack
from txconsul.records.operator.snapshot_requests import Notices, SnapshotRequest
from txconsul.records.query import Context
from txconsul.rpc.pieces import STUCK_SECONDS, PeerStalled, Piece, PieceWriter
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort
from txconsul.rpc.snapshot.messages import HeaderReader, Op, SnapshotOptions, SnapshotReply
from txconsul.storage.large_files import MEMORY_BYTES_MAX, ScratchFile
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.throttled_log import ThrottledLog

#: Seconds without expected data after which the connection is closed.
SILENCE_TIMEOUT = 60.0
#: Maximum size of an archive. One that is to be restored goes to a temporary file, and a faulty client should not fill
#: the whole disk.
ARCHIVE_BYTES_MAX = 64 * 1024**3
#: Maximum number of concurrent operations. Each keeps an old state in memory, or an archive on the disk.
OPERATIONS_MAX = 16

_log = Logger()


class _Saved(typing.Protocol):
    """The result of C{Snapshot.Save}; see L{txconsul.door.server_parts.SnapshotDownload}."""

    index: int
    pieces: Iterator[Piece]
    last_contact: float
    known_leader: bool


class SnapshotServer:
    """Saves and restores snapshots for other agents."""

    def __init__(
        self, clock: IReactorTime, door: ICaller, warnings: ThrottledLog, new_file: Callable[[], ScratchFile]
    ) -> None:
        """@param door: handles C{Snapshot.Save} and C{Snapshot.Restore}."""
        self.clock = clock
        self.door = door
        self.new_file = new_file
        self.warnings = warnings
        self.operations = FairQuota(OPERATIONS_MAX)

    def register(self, port: ServerPort) -> None:
        """Serve snapshots on a port."""
        port.protocols[FirstByte.SNAPSHOT] = self.protocol

    def protocol(self, address: IAddress) -> Protocol:
        """Return the protocol for one connection."""
        return _Operation(self, address)


@implementer(IHalfCloseableProtocol)
class _Operation(TimeoutMixin, Protocol):
    """The server's side of one connection that saves or restores a snapshot."""

    transport: IStreamTransport

    def __init__(self, server: SnapshotServer, peer: IAddress) -> None:
        self._server = server
        self._peer = peer
        self._header_reader: HeaderReader | None = HeaderReader()
        self._options = SnapshotOptions()
        self._archive: ScratchFile | None = None
        self._archive_bytes = 0
        self._pump: PieceWriter | None = None
        self._pending_response: Deferred[_Saved | Notices] | None = None
        self.callLater = server.clock.callLater  # type: ignore[assignment, method-assign]
        self._counted = False
        self._waits_for_disk = False
        self._lost = False

    # ---- the connection ----

    def connectionMade(self) -> None:
        self.setTimeout(SILENCE_TIMEOUT)

    def dataReceived(self, data: bytes) -> None:
        self.resetTimeout()
        if self._header_reader is not None:
            try:
                decoded = self._header_reader.feed(data, SnapshotOptions)
            except gomsgpack.BadMessage as error:
                self._on_protocol_error(f"a malformed request: {error}")
                return
            if decoded is None:
                return
            self._header_reader = None
            self._options, data = decoded
            self._start()
        if self._archive is not None and data:
            self._write_archive(data)
        if self._archive is not None and self._options.sized and self._archive_bytes >= self._options.archive_bytes:
            self._restore()

    def readConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}: the client has sent everything."""
        if self._header_reader is not None:
            self._on_protocol_error("it ended in the middle of a request")
        elif self._options.sized:  # the client has disconnected
            self.transport.abortConnection()
        elif self._archive is not None:
            self._restore()

    def writeConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._lost = True
        self.setTimeout(None)
        if self._counted:
            self._server.operations.give(host_of(self._peer), 1)
        if self._archive is not None:
            if not self._options.sized:
                self._warn("the connection was lost during a restore, or the transport does not report its half-close")
            self._archive.close()
            self._archive = None
        if self._pump is not None:
            self._pump.stop()
        response, self._pending_response = self._pending_response, None
        if response is not None and self._options.op == Op.SAVE:
            # A restore that has started continues: a partial one would be worse.
            response.cancel()

    # ---- the operation ----

    def _start(self) -> None:
        self._counted = True
        if not self._server.operations.take(host_of(self._peer), 1):
            self.setTimeout(None)
            self._send_error(Failure(RetryElsewhere()))
        elif self._options.op == Op.SAVE:
            self.setTimeout(None)
            if not self._options.sized and not INegotiated.providedBy(self.transport):
                self.transport.pauseProducing()  # a transport may take the half-close for the end of the connection
            self._call_method("Snapshot.Save", SnapshotRequest(self._options.datacenter, self._options.allow_stale))
        elif self._options.op == Op.RESTORE:
            self._archive = self._server.new_file()
        else:
            self.setTimeout(None)
            self._send_error(Failure(RequestRefused(f"unrecognized snapshot op {self._options.op}")))

    def _write_archive(self, data: bytes) -> None:
        archive = self._archive
        assert archive is not None
        before, self._archive_bytes = self._archive_bytes, self._archive_bytes + len(data)
        try:
            if self._archive_bytes > ARCHIVE_BYTES_MAX:
                raise TooLarge(f"a snapshot of more than {ARCHIVE_BYTES_MAX} bytes")
            archive.write(data)
        except TxconsulError:
            self._refuse_archive(Failure())
            return
        if not self._waits_for_disk and (disk_ready := archive.wait()) is not None:
            self._waits_for_disk = True
            self.setTimeout(None)
            self.transport.pauseProducing()
            disk_ready.addCallback(self._on_disk_ready)
        if before <= MEMORY_BYTES_MAX < self._archive_bytes:  # a token without the permission must not fill the disk
            context = Context(self._options.token, format_address(self._peer))
            request = LargeRequest(resources=("acl",))
            maybeDeferred(self._server.door.call, "Agent.AuthorizeLarge", request, context).addErrback(
                self._refuse_archive
            )

    def _on_disk_ready(self, _: None) -> None:
        self._waits_for_disk = False
        if self._archive is not None:
            self.setTimeout(SILENCE_TIMEOUT)
        if not self._lost:
            self.transport.resumeProducing()

    def _refuse_archive(self, failure: Failure) -> None:
        """End the operation, unless the archive is complete."""
        archive, self._archive = self._archive, None
        if archive is not None:
            archive.close()
            self.setTimeout(None)
            self._send_error(failure)

    def _restore(self) -> None:
        archive, self._archive = self._archive, None
        assert archive is not None
        self.setTimeout(None)

        def on_written(file: BinaryIO) -> None:
            request = SnapshotRequest(self._options.datacenter, self._options.allow_stale, file)
            self._call_method("Snapshot.Restore", request)

        def on_failed(failure: Failure) -> None:
            archive.close()
            self._send_error(failure)

        archive.finish().addCallbacks(on_written, on_failed)

    def _call_method(self, method: str, request: SnapshotRequest) -> None:
        """Call the method, close the request's archive when it has ended, and send the response."""

        def close_archive(result: _Saved | Notices | Failure) -> _Saved | Notices | Failure:
            if request.archive is not None:
                request.archive.close()
            return result

        context = Context(self._options.token, format_address(self._peer))
        response = self._pending_response = maybeDeferred(self._server.door.call, method, request, context)
        response.addBoth(close_archive).addCallbacks(self._on_response, self._send_error)

    def _on_response(self, result: _Saved | Notices) -> None:
        self._pending_response = None
        if not isinstance(result, tuple):
            self._send_archive(result)
        elif not self._lost:
            self.transport.write(gomsgpack.encode(SnapshotReply(notices=result or None)))
            self.transport.loseConnection()

    def _send_archive(self, saved: _Saved) -> None:
        if self._lost:
            _close(saved.pieces)
            return
        reset_if_cut(self.transport)
        limit_kernel_buffer(self.transport)
        self.transport.write(gomsgpack.encode(_reply(saved)))
        self._pump = PieceWriter(self._server.clock, self.transport, saved.pieces, self._on_archive_sent)
        self._pump.start()

    def _send_error(self, failure: Failure) -> None:
        self._pending_response = None
        if self._lost:
            return
        error = Cancelled() if failure.check(CancelledError) else failure.value
        if not isinstance(error, TxconsulError):
            _log.failure("a snapshot failed peer={peer}", failure, peer=format_address(self._peer))
            error = TxconsulError()
        self.transport.write(gomsgpack.encode(SnapshotReply(error=str(error) or TxconsulError.text)))
        self.transport.loseConnection()

    def _on_archive_sent(self, failure: Failure | None) -> None:
        if failure is None:
            self.setTimeout(STUCK_SECONDS)
            self.transport.loseConnection()
            return
        if failure.check(PeerStalled, CallLost):
            self._on_protocol_error(failure.getErrorMessage())
            return
        # The response was sent already, so the connection can only be aborted.
        _log.failure("a snapshot could not be completed peer={peer}", failure, peer=format_address(self._peer))
        self.transport.abortConnection()

    def _on_protocol_error(self, what: str) -> None:
        self._warn(what)
        self.transport.abortConnection()

    def _warn(self, what: str) -> None:
        peer = self._peer
        subject = (host_of(peer), "snapshot")
        self._server.warnings.warn(subject, "Snapshot RPC with {peer}: {what}", peer=format_address(peer), what=what)

    def timeoutConnection(self) -> None:
        self._on_protocol_error("no data in time")


def _reply(saved: _Saved) -> SnapshotReply:
    contact = int(saved.last_contact * SECOND)
    return SnapshotReply(index=saved.index, last_contact=contact, known_leader=saved.known_leader)


def _close(pieces: object) -> None:
    close = getattr(pieces, "close", None)
    if close is not None:
        close()
