"""
Send calls to other servers, over one connection to each: with frames to txconsul's servers, with yamux to others.

The responses on a connection wait behind each other. So while it has many calls, urgent ones, such as writes, use a
second connection.

A call fails with

  - L{ServerUnreachable}: it was not sent, and may be sent to another server;
  - L{CallLost} or L{CallTimedOut}: it is not known whether it was executed; a read may be repeated, but not a write;
  - L{RemoteError}: the other server returned this error;
  - L{CallStalled<txconsul.rpc.link.CallStalled>}, in a pool with a monitor: the server is silent, and the call goes on.

Source: docs/internals/wire/rpc.md, section 2 and 4; Consul's connection pool for the numbers.
"""

from __future__ import annotations

from collections.abc import Container
from itertools import count

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import ServerUnreachable
from txconsul.records.codec.gomsgpack import MESSAGE_BYTES_MAX
from txconsul.rpc.deadlines import CallDeadlines
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.frame_link import FrameLink
from txconsul.rpc.link import Link, LinkKey, LinkMonitor, PendingCall
from txconsul.rpc.stream_link import StreamLink
from txconsul.system.scheduling.alarm import Alarm

#: Timeout in seconds for calls that are not blocking queries (Consul's C{rpc_client_timeout}).
CALL_TIMEOUT = 60.0
#: Idle streams that are kept on each connection between servers. A client agent keeps half as many.
IDLE_STREAMS_MAX = 64
#: With this many pending calls on the first connection to a server, urgent calls use the second.
CROWDED_CALLS = 32
#: Seconds after which a connection without calls is closed.
IDLE_SECONDS = 120.0


class ConnectionPool:
    """
    Connections to other servers.

    @ivar monitor: with one, connections get pings while their calls wait.
    """

    def __init__(
        self,
        clock: IReactorTime,
        dialer: Dialer,
        *,
        idle_streams_max: int = IDLE_STREAMS_MAX,
        idle_seconds: float = IDLE_SECONDS,
        reply_bytes_max: int = MESSAGE_BYTES_MAX,
        urgent_methods: Container[str] = (),
    ) -> None:
        """
        @param idle_streams_max: idle streams that are kept on each connection.
        @param idle_seconds: after this time, a connection without calls is closed.
        @param reply_bytes_max: the maximum size of a response.
        @param urgent_methods: their calls do not wait behind those of other methods.
        """
        self._urgent_methods = urgent_methods
        self.clock = clock
        self.dialer = dialer
        self.idle_streams_max = idle_streams_max
        self.idle_seconds = idle_seconds
        self.reply_bytes_max = reply_bytes_max
        self.deadlines = CallDeadlines(clock)
        self.monitor: LinkMonitor | None = None
        #: Sequence numbers are unique for all connections of an agent.
        self._sequence = count(1)
        self._links: dict[LinkKey, Link] = {}
        #: Connections that accept no new calls, and close after the last pending one.
        self._retired: dict[Link, None] = {}
        self._stopping: Deferred[None] | None = None
        self._grace_over = Alarm(clock, self._abort_retired)

    def call(
        self,
        peer: Peer,
        method: str,
        body: bytes,
        timeout: float = CALL_TIMEOUT,
        framed: bool = False,
        blocks: bool = False,
    ) -> Deferred[bytes]:
        """
        Call a method.

        @param body: the encoded request.
        @param timeout: in seconds, including the connection. It is extended while a long response arrives.
        @param framed: send it in a frame. The server must have announced L{frames<txconsul.rpc.frames>}, and the body
            must fit into one.
        @param blocks: it is a blocking query, so it may fail with L{CallLost} when its connection must be replaced.
        @return: a Deferred of the response's body. For its failures, see the module. Cancelling it aborts the call.
        """
        pending_call = PendingCall(method, body, next(self._sequence), blocks)
        if self._stopping is not None:
            pending_call.fail(ServerUnreachable("rpc error: shutdown"))
            return pending_call.response
        self.deadlines.add(pending_call, timeout)
        link = self._links.get((peer, framed, False)) or self.link((peer, framed, False))
        if link.active >= CROWDED_CALLS and method in self._urgent_methods:
            link = self.link((peer, framed, True))
        link.send(pending_call)
        return pending_call.response

    def watch_during[T](self, peer: Peer, framed: bool, operation: Deferred[T]) -> Deferred[T]:
        """
        Ping a server while an operation runs on a connection of its own, such as a snapshot.

        @return: the result of the operation. If the server is silent, it fails as a call would.
        """
        if self._stopping is not None:
            return operation
        return self.link((peer, framed, False)).watch_during(operation)

    def probe(self, key: LinkKey) -> None:
        """Send a ping on a connection, which is opened if necessary. The monitor gets the result."""
        if self._stopping is None:
            self.link(key).probe()

    def probe_all(self) -> None:
        """Send a ping on each connection."""
        for link in [*self._links.values()]:
            link.probe()

    @property
    def links(self) -> list[Link]:
        """All connections."""
        return [*self._links.values(), *self._retired]

    def links_to(self, peer: Peer) -> list[Link]:
        """All connections to a server."""
        return [link for link in self.links if link.peer == peer]

    @property
    def peers(self) -> list[Peer]:
        """The servers with an open or pending connection."""
        return list(dict.fromkeys([peer for peer, _, _ in self._links]))

    def give_up(self, peer: Peer) -> None:
        """A server has failed: its pending calls fail now, without waiting for the timeout."""
        for link in self.links_to(peer):
            link.close()

    def stop(self, grace: float = 0.0) -> Deferred[None]:
        """
        Refuse new calls.

        @param grace: seconds for which pending calls may continue.
        @return: a Deferred firing when all connections are closed.
        """
        if self._stopping is not None:
            return succeed(None)
        stopped = self._stopping = Deferred()
        for link in self.links:
            link.retire()
        if not self._retired:
            self._finish_stopping()
        elif grace > 0:
            self._grace_over.start(grace)
        else:
            self._abort_retired()
        return stopped

    def link(self, key: LinkKey) -> Link:
        """Return the connection that accepts new calls. It is opened if necessary."""
        link = self._links.get(key)
        if link is None:
            link = self._links[key] = (FrameLink if key[1] else StreamLink)(self, key)
            link.connect()
        return link

    def mark_retired(self, link: Link) -> None:
        """Send no new calls on a connection, but keep it until it is closed."""
        if self._links.get(link.key) is link:
            del self._links[link.key]
        self._retired[link] = None

    def restore(self, link: Link) -> bool:
        """Send new calls on a retired connection again and return True; return False if its successor is ready."""
        successor = self._links.get(link.key)
        if successor is not None and successor.is_ready:
            return False
        del self._retired[link]
        self._links[link.key] = link
        if successor is not None:
            successor.yield_to(link)
        return True

    def remove(self, link: Link) -> None:
        """Remove a closed connection from the pool."""
        if self._links.get(link.key) is link:
            del self._links[link.key]
        self._retired.pop(link, None)
        if not self._links and not self._retired:
            self.deadlines.stop()
            if self._stopping is not None:
                self._finish_stopping()

    def _abort_retired(self) -> None:
        for link in list(self._retired):
            link.close()

    def _finish_stopping(self) -> None:
        stopped = self._stopping
        self._grace_over.cancel()
        if stopped is not None and not stopped.called:
            stopped.callback(None)
