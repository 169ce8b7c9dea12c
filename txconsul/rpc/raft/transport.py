"""
Send Raft messages to other servers over connections. Responses arrive on the connection of their request.

The Raft core sends messages without using connections. The protocol of hashicorp/raft has requests, and responses that
do not name their request. They are mapped as follows:

  - A request goes to the server's port on one of three persistent connections (L{RaftPeer}): B{heartbeats},
    B{appends}, and B{calls} (votes, pre-votes, TimeoutNow). A snapshot has its own connection (L{SnapshotSender}). So a
    heartbeat does not wait for an append, and a vote waits for neither. The n-th response on a connection belongs to
    its n-th request, which supplies C{round} and other fields that are not in the protocol.
  - An incoming request gets a local number as its C{round} (L{RaftResponder}). The core's response repeats the number,
    which identifies the connection and the place in its order.

If the core never responds to a request, the other side notices it by its timeout.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable
from functools import partial
from typing import BinaryIO

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionAborted
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.interfaces import IRaftTransport, ISnapshotReceiver
from txconsul.metrics.instruments import Sample
from txconsul.metrics.metrics import Metrics
from txconsul.net.dialing import factory_for
from txconsul.net.fair_quota import FairQuota
from txconsul.raft.messages import (
    AppendEntries,
    InstallSnapshot,
    Message,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    TimeoutNowRefusal,
)
from txconsul.raft.timing import Timing
from txconsul.rpc.raft.append_pipeline import Dial
from txconsul.rpc.raft.decoding import REQUEST_BYTES_MAX, RaftHeader, RaftResponse
from txconsul.rpc.raft.encoding import RequestEncoder
from txconsul.rpc.raft.peer import APPEND, APPENDED, HEARTBEAT, RaftPeer
from txconsul.rpc.raft.responder import RaftResponder, ResponseSlot
from txconsul.rpc.raft.snapshot_sender import SnapshotSender
from txconsul.system.throttled_log import ThrottledLog

#: Seconds in which a snapshot must make progress, as in hashicorp/raft.
TIMEOUT_SECONDS = 10.0
#: Maximum size of the incomplete requests on all incoming connections together. A leader sends one at a time.
HELD_BYTES_MAX = 2 * REQUEST_BYTES_MAX
#: Seconds without a message after which a server's connections and metrics may be dropped.
_UNUSED_SECONDS = 600.0
#: The error of a server that does not support pre-votes. It counts as a granted one.
_UNEXPECTED_COMMAND = "unexpected command"


class RaftReceiver(typing.Protocol):
    """The methods of a L{Consensus<txconsul.raft.runner.Consensus>} that the transport uses."""

    @property
    def is_running(self) -> bool:
        """Whether it accepts messages."""

    @property
    def is_stopping(self) -> bool:
        """Whether it starts no more elections."""

    @property
    def term(self) -> int:
        """The current term."""

    def receive(self, sender: str, message: Message) -> None:
        """A message was received."""

    def receive_snapshot(self, sender: str, message: InstallSnapshot) -> ISnapshotReceiver:
        """A snapshot is being received."""

    def unreachable(self, server: str) -> None:
        """Messages to a server may not have arrived."""


@implementer(IRaftTransport)
class RaftTransport:
    """
    The Raft transport of one server.

    @ivar id: the server's id.
    @ivar header: identifies this server in each message.
    @ivar consensus: gets the received messages. Incoming connections are refused before it is set.
    @ivar accepts: whether the requests of a server, by their header, are passed to C{consensus}.
    @ivar factory: of the protocol for incoming Raft connections, after the first byte.
    @ivar responders: the incoming connections.
    @ivar held: the size of their incomplete requests.
    @ivar warnings: the log for their protocol errors, and for refusals.
    @ivar clock: monotonic.
    @ivar metrics: for the metrics of each server.
    """

    log = Logger("txconsul.raft")

    def __init__(
        self,
        id: str,
        address: str,
        *,
        dial: Dial,
        clock: IReactorTime,
        accepts: Callable[[RaftHeader], bool],
        heartbeat_timeout: float = Timing().heartbeat,
        locate: Callable[[str], str] = lambda id: "",
        metrics: Metrics | None = None,
    ) -> None:
        """
        @param address: the advertised address of this server's port, C{host:port}.
        @param heartbeat_timeout: see L{Timing.heartbeat}.
        @param locate: returns the current address of a server, if it is newer than the one in the configuration.
        """
        self.id = id
        self.header = RaftHeader(id, address)
        self.heartbeat_timeout = heartbeat_timeout
        self.consensus: RaftReceiver | None = None
        self.accepts = accepts
        self.responders: set[RaftResponder] = set()
        self.held = FairQuota(HELD_BYTES_MAX)
        self.warnings = ThrottledLog(clock)
        self.clock = clock
        self.metrics = metrics = metrics or Metrics()
        for name in (HEARTBEAT, APPEND):
            metrics.sample(name)  # as in Consul, there is a series without a server from the start
        metrics.counter(APPENDED)
        appends = metrics.sample("raft.rpc.appendEntries")
        self._heartbeat_timers = (appends, metrics.sample("raft.rpc.processHeartbeat"))
        self._timers: dict[type, tuple[Sample, ...]] = {
            AppendEntries: (appends,),
            InstallSnapshot: (metrics.sample("raft.rpc.installSnapshot"),),
            RequestVote: (metrics.sample("raft.rpc.requestVote"),),
        }
        self.factory = factory_for(lambda: RaftResponder(self))
        self._dial = dial
        self._locate = locate
        self._encoder = RequestEncoder(self.header)
        self._peers: dict[str, RaftPeer] = {}
        self._sendings: set[SnapshotSender] = set()
        self._expected: dict[int, tuple[RaftResponder, ResponseSlot]] = {}
        self._last_number = 0
        self._closed = False

    def set_group(self, id: str) -> None:
        """Send the ID of this server's Raft group with all later requests."""
        self._encoder.set_header(self.header._replace(group=id))

    def close(self) -> None:
        """Close all connections, and open no more."""
        self._closed = True
        peers, self._peers = self._peers, {}
        for peer in peers.values():
            peer.close()
        for snapshot_sender in list(self._sendings):
            snapshot_sender.end(Failure(ConnectionAborted()))
        for responder in list(self.responders):
            responder.abort()

    def reconnect(self) -> None:
        """Replace the persistent connections to all servers. No request is lost, and snapshots go on."""
        for peer in [*self._peers.values()]:
            peer.reconnect()

    # ---- sending ----

    def send(self, to: str, address: str, message: Message) -> None:
        if not address:
            self._send_response(message)
            return
        if self._closed:
            return
        peer = self._peers.get(to)
        if peer is None:
            self._forget_unused_peers()
            peer = self._peers[to] = self._new_peer(to)
        peer.send(self._locate(to) or address, message)

    def _forget_unused_peers(self) -> None:
        """Drop the connections and the metrics of the servers that get no messages, such as those that were removed."""
        before = self.clock.seconds() - _UNUSED_SECONDS
        for id in [id for id, peer in self._peers.items() if peer.used_at < before]:
            peer = self._peers.pop(id)
            peer.close()
            peer.remove_metrics()

    def _new_peer(self, id: str) -> RaftPeer:
        return RaftPeer(
            id,
            dial=self._dial,
            clock=self.clock,
            encode=self._encoder.encode,
            on_response=partial(self._on_response, id),
            lost=partial(self._on_lost, id),
            heartbeat_timeout=self.heartbeat_timeout,
            metrics=self.metrics,
        )

    def _on_response(self, id: str, request: Message, response: RaftResponse) -> None:
        consensus = self.consensus
        if consensus is None:
            return
        if response.error:
            self._on_refusal(consensus, id, request, response.error)
            return
        responder = response.sender
        if responder != id and responder in self._peers:  # its vote or its log must not count twice
            self._on_refusal(consensus, id, request, f"server {responder} has its address now")
            return
        reply = response.reply(request)
        if reply is not None:
            consensus.receive(id, reply)

    def _on_refusal(self, consensus: RaftReceiver, id: str, request: Message, error: str) -> None:
        if isinstance(request, RequestPreVote) and _UNEXPECTED_COMMAND in error:
            consensus.receive(id, PreVoteReply(request.term, True, request.round))
            return
        name = type(request).__name__
        self.warnings.warn(id, "{id} refused a message message={name}: {error}", name=name, id=id, error=error)
        if isinstance(request, AppendEntries):
            consensus.unreachable(id)
        elif isinstance(request, TimeoutNow):
            consensus.receive(id, TimeoutNowRefusal(request.term))

    def _on_lost(self, id: str) -> None:
        if self.consensus is not None and not self._closed:
            self.consensus.unreachable(id)

    def send_snapshot(self, to: str, address: str, message: InstallSnapshot, stream: BinaryIO) -> Deferred[None]:

        def on_response(reply: Message) -> None:
            if self.consensus is not None:
                self.consensus.receive(to, reply)

        snapshot_sender = SnapshotSender(
            message,
            self._encoder.encode(message),
            stream,
            clock=self.clock,
            timeout=TIMEOUT_SECONDS,
            on_response=on_response,
            ended=self._sendings.discard,
        )
        self._sendings.add(snapshot_sender)
        snapshot_sender.start(self._dial, self._locate(to) or address)
        return snapshot_sender.done

    # ---- responding ----

    def timers(self, request: Message) -> tuple[Sample, ...]:
        """The samples that measure how long a received request takes."""
        if isinstance(request, AppendEntries) and request.is_heartbeat:
            return self._heartbeat_timers
        return self._timers.get(type(request), ())

    def expect(self, responder: RaftResponder, slot: ResponseSlot) -> int:
        """Register an incoming request, and return the number by which its response finds its C{slot}."""
        self._last_number += 1
        self._expected[self._last_number] = (responder, slot)
        return self._last_number

    def forget(self, numbers: Iterable[int]) -> None:
        """Stop expecting the responses with these numbers, because their connection was lost."""
        for number in numbers:
            self._expected.pop(number, None)

    def _send_response(self, message: Message) -> None:
        number = getattr(message, "round", 0)
        expected = self._expected.pop(number, None)
        if expected is not None:
            responder, slot = expected
            responder.respond(number, slot, message)
