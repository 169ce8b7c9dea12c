"""
Decide which servers are suspected, from the L{silence<txconsul.rpc.silence>} of the connections to them.

A server is suspected when one of its connections is stalled and no other has received anything meanwhile. It is then
pinged until it responds.

A stalled connection gets no new calls: a firewall may have forgotten it, and after a long cut, TCP waits for up to two
minutes before it retransmits.

When a connection is slow, the others to its datacenter are pinged, so that a common cause is noticed at once and not
server by server. Between datacenters, connections are also opened for that: to each server, and a second one to this
one, where the ping waits neither behind an upload nor for a retransmission. Within a datacenter, thousands of agents
would do that to a server that is only busy.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from typing import Any

from txconsul.driver import Alarm
from txconsul.metrics.metrics import Gauge
from txconsul.net.throttled_log import ThrottledLog
from txconsul.rpc.dialer import Peer
from txconsul.rpc.frames import FEATURE
from txconsul.rpc.link import Link
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.router import RoutableServer, Router

#: Seconds between two checks that each suspected server has a ping on its way.
PROBE_SECONDS = 1.0
#: A longer round trip counts as this many seconds.
ROUND_TRIP_MAX = 3.0
#: The shortest of this many round trips counts. The longer ones include retransmissions and long turns.
_SAMPLES = 3
#: If a round trip is this much longer than expected, it is measured again: the server may only have paused.
_SURPRISE_SECONDS = 0.25


class ServerMonitor:
    """
    Watches the connections of a pool, and marks servers in a router; a L{LinkMonitor<txconsul.rpc.link.LinkMonitor>}
    and a L{ServerUser<txconsul.agent.requests.leader_checks.ServerUser>}.

    @ivar pings_while_waiting: whether pings are repeated while a call waits. A client agent sends at most one for a
        call, since servers would otherwise get one each second from every agent that has a blocking query.
    """

    def __init__(
        self,
        pool: ConnectionPool,
        router: Router,
        peer_of: Callable[[Any], Peer],
        *,
        is_server: bool,
        distance_to: Callable[[RoutableServer], float | None] = lambda server: None,
        on_response: Callable[[], object] = lambda: None,
    ) -> None:
        """
        @param peer_of: converts a server of the router for the pool.
        @param distance_to: the round trip to a server of another datacenter by gossip's coordinates, if it is known.
        @param on_response: called when a suspected server has responded.
        """
        self.pings_while_waiting = is_server
        self._pool = pool
        self._router = router
        self._peer_of = peer_of
        self._distance_to = distance_to
        self._on_response = on_response
        self._seconds = pool.clock.seconds
        self._log = ThrottledLog(pool.clock)
        self._alarm = Alarm(pool.clock, self._probe_suspected)
        #: The last round trips to each datacenter.
        self._round_trips: dict[str, deque[float]] = {}
        pool.monitor = self

    def stop(self) -> None:
        """Send no more pings to suspected servers."""
        self._alarm.close()

    def probe(self, server: RoutableServer) -> None:
        """Ping a server now, so that it is suspected if it does not respond."""
        self._pool.probe((self._peer_of(server), FEATURE in server.flags, False))

    def gauges(self) -> list[Gauge]:
        """The number of suspected servers in each datacenter."""
        counts = Counter(server.datacenter for server in self._router.suspected.values())
        return [
            Gauge("rpc.suspected_servers", counts[name], (("datacenter", name),)) for name in self._router.datacenters()
        ]

    def probe_others(self, server: RoutableServer) -> None:
        """Ping a server's connections that have calls, except the one that a new call uses."""
        key = self._peer_of(server), FEATURE in server.flags, False
        for link in self._pool.links_to(key[0]):
            if link.active and (link.key != key or link.is_retired):
                link.probe()

    # ---- ServerUser ----

    def servers_in_use(self) -> Iterator[RoutableServer]:
        """Yield the servers at which calls wait, and those that get the next ones."""
        router = self._router
        if not self.pings_while_waiting:
            yield from router.preferred()
        for link in self._pool.links:
            server = router.find(link.peer.datacenter, link.peer.address)
            if server is not None and (link.active or router.is_preferred_remote(server)):
                yield server

    def leave(self, server: RoutableServer) -> None:
        """Let the reads at a server go to another one. Writes stay."""
        for link in self._pool.links_to(self._peer_of(server)):
            link.interrupt_calls()

    # ---- LinkMonitor ----

    def round_trip(self, peer: Peer) -> float:
        """The measured round trip. Gossip's estimate is used before that, and in case the link has become slower."""
        samples, server = self._round_trips.get(peer.datacenter), self._router.find(peer.datacenter, peer.address)
        seconds = min(samples or (0.0,))
        if server is not None and self._is_remote(peer) and (not samples or self._router.is_suspected(server)):
            seconds = max(seconds, self._distance_to(server) or 0.0)
        return min(seconds, ROUND_TRIP_MAX)

    def on_response(self, link: Link, round_trip: float | None) -> None:
        peer = link.peer
        if round_trip is not None:
            samples = self._round_trips.setdefault(peer.datacenter, deque(maxlen=_SAMPLES))
            is_surprising = round_trip > min(samples, default=0.0) + _SURPRISE_SECONDS
            samples.append(round_trip)
            if is_surprising:
                link.probe()
        server = self._router.find(peer.datacenter, peer.address)
        if server is not None and self._router.is_suspected(server):
            self._router.clear_suspicion(server)
            self._log.info(
                peer,
                "A server responds again: server={peer.name} address={peer.address} datacenter={peer.datacenter}",
                peer=peer,
            )
            self._on_response()

    def on_slow(self, link: Link) -> None:
        peer, framed, is_second = link.key
        if self._is_remote(peer):
            self._pool.probe((peer, framed, not is_second))
            for server in self._router.servers_of(peer.datacenter):
                self.probe(server)
        else:
            for other in self._pool.links:
                if not self._is_remote(other.peer):
                    other.probe()

    def on_stalled(self, link: Link) -> None:
        peer = link.peer
        server = self._router.find(peer.datacenter, peer.address)
        is_silent = not link.is_behind()
        if is_silent and server is not None and not self._router.is_suspected(server):
            self._suspect(server, peer)
            for other in self._pool.links_to(peer) if self._is_remote(peer) else ():
                other.fail_unsent_calls()
        if self._is_remote(peer):
            link.replace(resends=not is_silent)
            link.interrupt_calls()
            return
        if link.is_ready:  # otherwise a paused server would get a new connection from each agent again and again
            link.retire()
            self._pool.probe(link.key)
        if is_silent and (self.pings_while_waiting or not self._router.is_unreachable(peer.datacenter)):
            link.interrupt_calls()  # a client agent without another server can only wait

    # ---- suspected servers ----

    def _is_remote(self, peer: Peer) -> bool:
        return peer.datacenter != self._router.datacenter

    def _suspect(self, server: RoutableServer, peer: Peer) -> None:
        self._router.suspect(server)
        self._log.warn(
            peer,
            "A server does not respond: server={peer.name} address={peer.address} datacenter={peer.datacenter}",
            peer=peer,
        )
        if len(self._router.suspected) == 1:
            self._alarm.start(PROBE_SECONDS)

    def _probe_suspected(self) -> None:
        for server in [*self._router.suspected.values()]:
            self.probe(server)
        if self._router.suspected:
            self._alarm.start(PROBE_SECONDS)
