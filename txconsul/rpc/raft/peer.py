"""
The persistent Raft connections to one server.

Heartbeats also tell a slow link from a lost connection. While their responses are late, they are sent on a second, new
connection too. On a slow link, or after a pause of the server, the old connection responds first. If the new one does,
a firewall has forgotten the old one, or TCP still waits to retransmit after a cut. Then all connections are replaced
that have been silent for as long.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from twisted.internet.interfaces import IReactorTime

from txconsul.metrics.metrics import Metrics
from txconsul.raft.messages import AppendEntries, Message
from txconsul.raft.window import APPENDS_MAX
from txconsul.rpc.raft.append_pipeline import AppendPipeline, Dial
from txconsul.rpc.raft.decoding import RaftResponse

#: Metrics by server.
HEARTBEAT = "raft.replication.heartbeat"
APPEND = "raft.replication.appendEntries.rpc"
APPENDED = "raft.replication.appendEntries.logs"
#: The most votes that wait for a connection.
_WAITING_MAX = 8
#: A response to a heartbeat is late after this share of the heartbeat timeout, and two round trips.
_LATE_SHARE = 0.2


class RaftPeer:
    """@ivar used_at: when the last message was sent."""

    def __init__(
        self,
        id: str,
        *,
        dial: Dial,
        clock: IReactorTime,
        encode: Callable[[Message], bytes],
        on_response: Callable[[Message, RaftResponse], object],
        lost: Callable[[], object],
        heartbeat_timeout: float,
        metrics: Metrics,
    ) -> None:
        """See L{AppendPipeline}. @param lost: called only for appends."""
        create = partial(
            AppendPipeline,
            dial=dial,
            clock=clock,
            encode=encode,
        )
        spacing = heartbeat_timeout / 20  # consistent reads make thousands of heartbeats, and the newest serves all
        self._heartbeats, self._spare = (
            create(f"Raft heartbeats to {id}", on_response=self._on_heartbeat, waiting_max=1, spacing=spacing)
            for _ in range(2)
        )
        self._appends = create(
            f"Raft entries to {id}", on_response=self._on_append, lost=lost, waiting_max=APPENDS_MAX, learns=True
        )
        self._calls = create(f"Raft votes to {id}", on_response=self._on_call, waiting_max=_WAITING_MAX)
        self.used_at = 0.0
        self._seconds = clock.seconds
        self._on_response = on_response
        self._heartbeat_timeout = heartbeat_timeout
        self._round_trip = 0.0
        self._uses_spare = False
        self._metrics = metrics
        self._heartbeat_times = metrics.sample(HEARTBEAT, peer_id=id)
        self._append_times = metrics.sample(APPEND, peer_id=id)
        self._entries = metrics.counter(APPENDED, peer_id=id)

    def send(self, address: str, message: Message) -> None:
        """Send a request on the connection for its kind."""
        self.used_at = now = self._seconds()
        if not isinstance(message, AppendEntries):
            self._calls.send(address, message)
        elif not message.is_heartbeat:
            self._appends.send(address, message)
        else:
            self._heartbeats.send(address, message)
            if now > self._heartbeats.waits_since + _LATE_SHARE * self._heartbeat_timeout + 2 * self._round_trip:
                self._send_on_spare(address, message, now)

    def close(self) -> None:
        """Close all connections for good."""
        for pipeline in (self._heartbeats, self._spare, self._appends, self._calls):
            pipeline.end()

    def reconnect(self) -> None:
        """Replace each connection after its last response."""
        for pipeline in (self._heartbeats, self._spare, self._appends, self._calls):
            pipeline.reconnect()

    def remove_metrics(self) -> None:
        """Remove the series of this server."""
        for instrument in (self._heartbeat_times, self._append_times, self._entries):
            self._metrics.remove(instrument.identity)

    def _send_on_spare(self, address: str, message: Message, now: float) -> None:
        if now > self._spare.waits_since + self._heartbeat_timeout:  # TCP would wait longer and longer
            self._spare.close()
        self._uses_spare = True
        self._spare.send(address, message)

    def _on_heartbeat(self, pipeline: AppendPipeline, request: Message, response: RaftResponse, seconds: float) -> None:
        self._round_trip = seconds
        self._heartbeat_times.add(seconds * 1000)
        if pipeline is self._spare:
            self._heartbeats, self._spare = pipeline, self._heartbeats
            for other in (self._appends, self._calls):
                other.replace_if_silent(self._spare.waits_since)
        if self._uses_spare:
            self._uses_spare = False
            self._spare.close()
        self._on_response(request, response)

    def _on_append(self, _: AppendPipeline, request: Message, response: RaftResponse, seconds: float) -> None:
        assert isinstance(request, AppendEntries)
        self._append_times.add(seconds * 1000)
        self._entries.count += len(request.entries)
        self._on_response(request, response)

    def _on_call(self, _: AppendPipeline, request: Message, response: RaftResponse, seconds: float) -> None:
        self._on_response(request, response)
