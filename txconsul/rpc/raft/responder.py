"""
The server side of a Raft connection: passes requests to the consensus module, and sends the responses in order.

Several requests of a connection may be pending. A response waits until the earlier ones are sent.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace
from twisted.internet.interfaces import IPushProducer
from twisted.internet.protocol import Protocol, connectionDone
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.interfaces import ISnapshotReceiver
from txconsul.metrics.instruments import Sample
from txconsul.net.remote_address import format_address, host_of
from txconsul.raft.messages import InstallSnapshot, InstallSnapshotReply, Message, OtherClusterReply, TimeoutNow
from txconsul.rpc.raft.decoding import (
    NOBODY,
    PROTOCOL_VERSION,
    PROTOCOL_VERSION_MIN,
    BadRaft,
    RaftRequest,
    Requests,
)
from txconsul.rpc.raft.encoding import encode_error, encode_reply
from txconsul.system.reactor_types import IStreamTransport

if TYPE_CHECKING:
    from txconsul.rpc.raft.transport import RaftTransport

#: Maximum number of pending requests of one connection. Above it, reading is paused. hashicorp/raft's leaders send two.
PENDING_MAX = 64
#: Seconds without data in the middle of a request or a snapshot, after which the connection is closed. The senders' own
#: timeouts are much shorter.
SILENCE_SECONDS = 60.0
#: hashicorp/raft's error for a request with an unsupported protocol version.
UNSUPPORTED_PROTOCOL = "operation not supported with current protocol version"
#: The error for a leader with another history, which appears in that leader's log.
OTHER_CLUSTER = "the server has the data of another cluster; its log says how to repair that"


class ResponseSlot(msgspec.Struct, eq=False):
    """
    The place of one response in the order of its connection.

    @ivar timers: the metrics that get the request's duration, counted from C{started_at}.
    @ivar data: the encoded response; None until it is known.
    """

    timers: tuple[Sample, ...] = ()
    started_at: float = 0.0
    data: bytes | None = None


@implementer(IPushProducer)
class RaftResponder(TimeoutMixin, Protocol):
    """
    The protocol of an incoming Raft connection. The server port has already read the first byte, which marks the
    connection as one for Raft.

    The I{consensus module} is the object that runs Raft in this server. The protocol is registered as the producer of
    its own transport, so Twisted calls L{pauseProducing} when the other side does not read its responses.

    @ivar _raft: the Raft transport, which all Raft connections of this server share. It routes each reply of the
        consensus module to the connection of its request.
    @ivar _host: the other side's IP address. The memory for incomplete requests, and the number of warnings in the log,
        are limited for each host.
    @ivar _requests: the parser. Its C{held} is the size of an incomplete request, and its C{snapshot_left} the number
        of bytes of a snapshot that are still to come.
    @ivar _slots: a slot for each response that is not sent yet, in the order of the requests.
    @ivar _rounds: the numbers of the requests to which the consensus module has not responded yet.
    @ivar _receiver: stores the snapshot that is arriving; None if there is none.
    @ivar _reading: False while reading from the connection is paused.
    @ivar _congested: whether the other side does not read its responses.
    @ivar _waits_for_disk: whether a snapshot arrives faster than it can be stored.
    @ivar _broken: whether the connection is aborted or lost.
    @ivar _held: the bytes that this connection has taken from C{_raft.held}, the shared memory limit for incomplete
        requests.
    """

    transport: IStreamTransport

    def __init__(self, raft: RaftTransport) -> None:
        """Create the protocol for one connection that the server's Raft transport C{raft} has accepted."""
        self._raft = raft
        self._requests = Requests()
        self._slots: deque[ResponseSlot] = deque()
        self._rounds: set[int] = set()
        self._receiver: ISnapshotReceiver | None = None
        self._reading = True
        self._congested = False
        self._waits_for_disk = False
        self._broken = False
        self._host = ""
        self._held = 0
        # TimeoutMixin schedules its timeout with this.
        self.callLater = raft.clock.callLater  # type: ignore[assignment, method-assign]

    # ---- the connection ----

    def connectionMade(self) -> None:
        """Register the connection with the Raft transport, which aborts it at shutdown, and set up flow control."""
        self._host = host_of(self.transport.getPeer())
        self._raft.responders.add(self)
        # True registers a push producer: Twisted pauses it while the other side does not read its responses.
        self.transport.registerProducer(self, True)

    def dataReceived(self, data: bytes) -> None:
        """
        Parse the received bytes, and handle each request or piece of a snapshot. A protocol error aborts the
        connection.
        """
        if self._broken:
            return
        try:
            for event in self._requests.feed(data):
                if isinstance(event, bytes):
                    self._on_snapshot_data(event)
                else:
                    self._on_request(event)
                if self._broken:
                    return
            self._limit_incomplete_request()
        except BadRaft as error:
            self._abort_with_error(str(error))
            return
        self._update_reading()

    def _limit_incomplete_request(self) -> None:
        """
        Charge the buffered bytes of an incomplete request to the memory limit that all Raft connections share, or
        release the bytes that are no longer buffered. Restart the timeout if more of a request or snapshot must follow.

        @raise BadRaft: the memory limit is exceeded.
        """
        raft, held = self._raft, self._requests.held
        growth, self._held = held - self._held, held
        if growth < 0:
            raft.held.give(self._host, -growth)
        elif growth and not raft.held.take(self._host, growth):
            raise BadRaft("too much data in incomplete requests")
        self.setTimeout(SILENCE_SECONDS if held or self._requests.snapshot_left else None)

    def timeoutConnection(self) -> None:
        """
        Abort the connection because the rest of a request has not arrived in time. While this side has paused reading,
        it expects no data, and only restarts the timeout.
        """
        if self._reading:
            self._abort_with_error("no data in time in the middle of a request")
        else:
            self.setTimeout(SILENCE_SECONDS)

    def _abort_with_error(self, problem: str) -> None:
        """Log a protocol error, and abort the connection."""
        peer = format_address(self.transport.getPeer())
        self._raft.warnings.warn(self._host, "Raft connection from {peer}: {problem}", peer=peer, problem=problem)
        self.abort()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """
        Give the connection's bytes back to the shared memory limit, and abandon a snapshot that was being received.
        The consensus module still handles the pending requests, but the Raft transport now discards their replies.
        """
        self._broken = True
        self.setTimeout(None)
        if self._held:
            self._raft.held.give(self._host, self._held)
        self._raft.responders.discard(self)
        self._raft.forget(self._rounds)
        self._slots.clear()
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.lost()

    def abort(self) -> None:
        """Abort the connection."""
        self._broken = True
        self.transport.abortConnection()

    # ---- flow control ----

    def pauseProducing(self) -> None:
        """Stop reading requests, because the other side does not read its responses."""
        self._congested = True
        self._update_reading()

    def resumeProducing(self) -> None:
        """Allow reading requests again, because the other side reads its responses again."""
        self._congested = False
        self._update_reading()

    def stopProducing(self) -> None:
        """Do nothing. The connection is ending, and L{connectionLost} cleans up."""

    def _update_reading(self) -> None:
        """
        Pause or resume reading. It is paused while the other side does not read its responses, a snapshot waits for the
        disk, or too many requests are pending.
        """
        should_read = not self._congested and not self._waits_for_disk and len(self._slots) < PENDING_MAX
        if should_read is not self._reading and not self._broken:
            self._reading = should_read
            if should_read:
                self.transport.resumeProducing()
            else:
                self.transport.pauseProducing()

    # ---- requests ----

    def _on_request(self, request: RaftRequest) -> None:
        """
        Reserve the place of a request's response, and pass the request to the consensus module.

        A request gets an error at once if its protocol version or snapshot format is not supported, or if it comes from
        another cluster. C{TimeoutNow}, by which a leader asks this server to start an election, is acknowledged at
        once. A stopping server refuses it, so that the leader can ask another.

        @raise BadRaft: the request names no sender, or names this server.
        """
        consensus = self._raft.consensus
        if consensus is None or not consensus.is_running:
            self.abort()  # the consensus module is not running; the other side retries
            return
        slot = ResponseSlot()
        self._slots.append(slot)
        # The third item is None, except for a snapshot in an unsupported format.
        message, header, unsupported_version = request
        sender = header.id or header.address
        if not PROTOCOL_VERSION_MIN <= header.version <= PROTOCOL_VERSION:
            self._set_response(slot, encode_error(UNSUPPORTED_PROTOCOL))
        elif not sender:
            raise BadRaft(
                "requests do not name their sender. This is an older release of Consul; one group needs servers of 1.21"
            )
        elif sender == self._raft.id:
            raise BadRaft("a request from this server itself")
        elif not self._raft.accepts(header):
            self._set_response(slot, encode_error(OTHER_CLUSTER))
        elif isinstance(message, TimeoutNow) and consensus.is_stopping:
            self._set_response(slot, encode_error("the server is stopping"))
        elif isinstance(message, TimeoutNow):
            # NOBODY is the empty header that Consul's Raft library puts in this response and in that to a snapshot.
            self._set_response(slot, encode_reply(message, NOBODY))
            consensus.receive(sender, message)
        elif unsupported_version is not None:
            refusal = InstallSnapshotReply(consensus.term, False)  # False is the field success
            error = f"unsupported snapshot version {unsupported_version}"
            self._set_response(slot, encode_reply(refusal, NOBODY, error))
        else:
            self._pass_to_consensus(slot, sender, message)

    def _pass_to_consensus(self, slot: ResponseSlot, sender: str, message: Message) -> None:
        """
        Give a request to the consensus module, with a new number in its field C{round}. The reply carries the same
        number, by which the Raft transport finds this connection and slot, and calls L{respond}.

        The bytes of a snapshot follow its request. The consensus module returns the object that will store them.
        """
        consensus = self._raft.consensus
        assert consensus is not None
        slot.timers, slot.started_at = self._raft.timers(message), self._raft.clock.seconds()
        number = self._raft.expect(self, slot)
        self._rounds.add(number)
        message = replace(message, round=number)
        if isinstance(message, InstallSnapshot):
            self._receiver = consensus.receive_snapshot(sender, message)
            if not message.size:  # no snapshot data will follow
                self._finish_snapshot()
        else:
            consensus.receive(sender, message)

    def _on_snapshot_data(self, data: bytes) -> None:
        """
        Write a piece of a snapshot to its receiver. If the disk is behind, the receiver returns a Deferred, and reading
        pauses until that fires. A snapshot whose request got an error at once has no receiver, and is discarded.
        """
        receiver = self._receiver
        if receiver is not None and (wait := receiver.write(data)) is not None:
            self._waits_for_disk = True
            wait.addCallback(self._on_disk_ready)
        if not self._requests.snapshot_left:
            self._finish_snapshot()

    def _on_disk_ready(self, _: None) -> None:
        """Resume reading a snapshot, now that the disk has caught up."""
        self._waits_for_disk = False
        self.resetTimeout()  # the pause in reading must not count as the sender's silence
        self._update_reading()

    def _finish_snapshot(self) -> None:
        """
        Report to the snapshot's receiver, if it has one, that all bytes have arrived. Then send the responses that are
        ready: they were held back because a leader reads none while it sends a snapshot.
        """
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.finished()
        self._flush()

    # ---- responses ----

    def respond(self, number: int, slot: ResponseSlot, message: Message) -> None:
        """
        Send the consensus module's response to a request, after the responses to all earlier ones.

        @param number: the number that the request got when it was passed to the consensus module.
        @param slot: the response's place in the order. Its timers get the request's duration in milliseconds.
        """
        self._rounds.discard(number)
        for timer in slot.timers:
            timer.add((self._raft.clock.seconds() - slot.started_at) * 1000)
        # The refusal of another cluster's leader has no message in the wire protocol, so it is sent as an error.
        if isinstance(message, OtherClusterReply):
            self._set_response(slot, encode_error(OTHER_CLUSTER))
            return
        # Like Consul's Raft library, respond to a snapshot with an empty header, and otherwise with this server's.
        header = NOBODY if isinstance(message, InstallSnapshotReply) else self._raft.header
        self._set_response(slot, encode_reply(message, header))

    def _set_response(self, slot: ResponseSlot, data: bytes) -> None:
        """Put an encoded response into its slot, and send it if no earlier response is outstanding."""
        slot.data = data
        if slot is self._slots[0]:
            self._flush()

    def _flush(self) -> None:
        """
        Send the available responses, in order. While a snapshot is being received, nothing is sent, since the leader
        reads no response until it has sent the whole snapshot.
        """
        slots = self._slots
        ready: list[bytes] = []
        while slots and not self._requests.snapshot_left:
            data = slots[0].data
            if data is None:
                break
            ready.append(data)
            slots.popleft()
        if ready and not self._broken:
            self.transport.write(b"".join(ready))
            self._update_reading()
