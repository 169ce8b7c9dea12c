"""
Save a snapshot from another server, or restore one there.

Source: docs/internals/wire/rpc.md, section 7.
"""

from __future__ import annotations

from collections.abc import Iterator
from io import SEEK_END
from typing import BinaryIO

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure

from txconsul.errors import CallLost, CallTimedOut, PeerMisbehaved, RemoteError, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.records.codec import gomsgpack
from txconsul.records.operator.snapshot_requests import Notices, SnapshotRequest
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.pieces import Piece, PieceWriter
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.snapshot.incoming_archive import IncomingArchive
from txconsul.rpc.snapshot.messages import HeaderReader, Op, SnapshotOptions, SnapshotReply
from txconsul.system.reactor_types import IStreamTransport

#: Seconds for the response, after the whole archive was sent.
RESPONSE_TIMEOUT = 600.0
NO_HALF_CLOSE = "this server needs a half-close for snapshots, which the transport does not have: upgrade the server"
#: The amount that is read from the archive at once.
_READ_BYTES = 1 << 16


class RemoteArchive(msgspec.Struct, frozen=True):
    """
    The archive of a snapshot while it is being received; an L{txconsul.door.server_parts.SnapshotDownload}.

    @ivar index: the index of the state.
    @ivar pieces: see L{txconsul.rpc.pieces}. Close it if not all of it is needed.
    @ivar last_contact: seconds since the server's last contact with the leader.
    @ivar known_leader: whether the server has a leader.
    @ivar notices: for a restore, which gets no archive.
    """

    index: int
    pieces: Iterator[Piece]
    last_contact: float = 0.0
    known_leader: bool = True
    notices: Notices = ()


class SnapshotClient:
    """
    Saves and restores snapshots at other servers.

    The errors are those of L{txconsul.rpc.pool}: a restore may have been executed although its connection was lost.
    """

    def __init__(self, clock: IReactorTime, dialer: Dialer) -> None:
        self._clock = clock
        self._dialer = dialer

    def save(self, peer: Peer, request: SnapshotRequest, token: str, sized: bool = False) -> Deferred[RemoteArchive]:
        """
        Save a server's state.

        @param sized: whether the server announces that it needs no half-close.
        """
        options = SnapshotOptions(request.datacenter, token, request.allow_stale, Op.SAVE, sized)
        return self._send_request(peer, options, None)

    def restore(self, peer: Peer, request: SnapshotRequest, token: str, sized: bool = False) -> Deferred[Notices]:
        """
        Replace the state of a server's group.

        @return: a Deferred firing when this is done. C{request.archive} is read until then, and not closed.
        """
        size = _bytes_left(request.archive) if sized and request.archive is not None else 0
        options = SnapshotOptions(request.datacenter, token, request.allow_stale, Op.RESTORE, sized, size)
        return self._send_request(peer, options, request.archive).addCallback(lambda result: result.notices)

    def _send_request(self, peer: Peer, options: SnapshotOptions, archive: BinaryIO | None) -> Deferred[RemoteArchive]:
        operation = _Operation(self._clock, options, archive)
        connecting = self._dialer.dial(peer, FirstByte.SNAPSHOT, operation)
        operation.connecting = connecting
        connecting.addErrback(operation.fail)
        return operation.response


def _bytes_left(archive: BinaryIO) -> int:
    start, end = archive.tell(), archive.seek(0, SEEK_END)
    archive.seek(start)
    return end - start


def _read_pieces(archive: BinaryIO) -> Iterator[bytes]:
    while data := archive.read(_READ_BYTES):
        yield data


class _Operation(TimeoutMixin, Protocol):
    """The client's side of one connection that saves or restores a snapshot."""

    transport: IStreamTransport

    def __init__(self, clock: IReactorTime, options: SnapshotOptions, archive: BinaryIO | None) -> None:
        self._clock = clock
        self._options = options
        self._archive = archive
        self._header_reader: HeaderReader | None = HeaderReader()
        self._incoming: IncomingArchive | None = None
        self._pump: PieceWriter | None = None
        self.callLater = clock.callLater  # type: ignore[assignment, method-assign]
        self.connecting: Deferred[None] | None = None
        self.response: Deferred[RemoteArchive] = Deferred(self._on_cancelled)

    # ---- the connection ----

    def connectionMade(self) -> None:
        if not self._options.sized and not hasattr(self.transport, "loseWriteConnection"):
            self._on_request_sent(Failure(TxconsulError(NO_HALF_CLOSE)))
            return
        self.transport.write(gomsgpack.encode(self._options))
        if self._archive is None:
            self._on_request_sent(None)
            return
        self._pump = PieceWriter(self._clock, self.transport, _read_pieces(self._archive), self._on_request_sent)
        self._pump.start()

    def _on_request_sent(self, failure: Failure | None) -> None:
        if failure is not None:
            self._abort()
            self.fail(failure)
            return
        if not self._options.sized:  # also for a save: a follower of Consul relays the request up to its end
            self.transport.loseWriteConnection()
        if not self.response.called:
            self.setTimeout(RESPONSE_TIMEOUT)

    def dataReceived(self, data: bytes) -> None:
        if self._incoming is not None:
            self._incoming.received(data)
            return
        if self._header_reader is None:
            return
        try:
            decoded = self._header_reader.feed(data, SnapshotReply)
        except gomsgpack.BadMessage as error:
            self._abort()
            self.fail(Failure(PeerMisbehaved(f"a malformed response: {error}")))
            return
        if decoded is None:
            return
        self._header_reader = None
        self.setTimeout(None)
        reply, archive_start = decoded
        if reply.error:
            self._abort()
            self.fail(Failure(RemoteError(reply.error)))
            return
        incoming = IncomingArchive(self._clock, self.transport)
        if self._options.op == Op.SAVE:
            self._incoming = incoming
            incoming.received(archive_start)
        else:
            incoming.ended()
            self._abort()
        if not self.response.called:
            self.response.callback(
                RemoteArchive(
                    reply.index, incoming, reply.last_contact / SECOND, reply.known_leader, reply.notices or ()
                )
            )

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.setTimeout(None)
        if self._pump is not None:
            self._pump.stop()
        if self._incoming is not None:
            self._incoming.ended()
        self.fail(Failure(CallLost()))

    # ---- the response ----

    def fail(self, failure: Failure) -> None:
        """The operation failed."""
        if not self.response.called:
            self.response.errback(failure)

    def _on_cancelled(self, _: Deferred[RemoteArchive]) -> None:
        if self.transport is not None:
            self._abort()
        elif self.connecting is not None:
            self.connecting.cancel()

    def timeoutConnection(self) -> None:
        self._abort()
        self.fail(Failure(CallTimedOut()))

    def _abort(self) -> None:
        """Abort the connection, and ignore later data."""
        self._header_reader = None
        self.setTimeout(None)
        if self._pump is not None:
            self._pump.stop()
        self.transport.abortConnection()
