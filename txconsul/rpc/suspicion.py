"""
Decide which servers are suspected, from the L{silence<txconsul.rpc.silence>} of the connections to them.

A server is suspected when one of its connections is stalled and no other has received anything meanwhile. It is then
pinged until it responds. A link that has become slow looks the same at first. So requests that no other server can take
wait until the server is given up, and a late response becomes the round trip that the next time limits use.

A stalled connection gets no new calls: a firewall may have forgotten it, and after a long cut, TCP waits for up to two
minutes before it retransmits. If it responds before its successor is ready, it is used again.

When a connection is slow, the others to its datacenter are pinged, so that a common cause is noticed at once and not
server by server. Between datacenters, connections are also opened for that: to each server, and a second one to this
one, where the ping waits neither behind an upload nor for a retransmission. Within a datacenter, thousands of agents
would do that to a server that is only busy.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from math import inf
from typing import Any

from twisted.internet.defer import Deferred

from txconsul.errors import drop_frames
from txconsul.metrics.metrics import Gauge
from txconsul.net.link_limits import QUIET_SECONDS
from txconsul.rpc.dialer import Peer
from txconsul.rpc.frames import FEATURE
from txconsul.rpc.link import Link
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.router import RoutableServer, Router
from txconsul.rpc.silence import LATE_SECONDS
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.throttled_log import ThrottledLog

#: Seconds between two checks that each suspected server has a ping on its way.
PROBE_SECONDS = 1.0
#: After so many of these checks, a server is given up. It has then been silent for longer than the keepalive allows.
PROBES_MAX = 8
#: A longer round trip counts as this many seconds.
ROUND_TRIP_MAX = 3.0
#: The shortest of this many round trips counts. The longer ones include retransmissions and long turns.
_SAMPLES = 3
#: If a round trip is this much longer than expected, it is measured again: the server may only have paused.
_SURPRISE_SECONDS = 0.25
#: Seconds for which a round trip counts that is longer than L{QUIET_SECONDS}. A link in use is measured all the time.
_LONG_SAMPLE_SECONDS = 30.0
#: Seconds in which a call through another server must succeed to show that only this one is cut off. It begins
#: 1.5 seconds before the suspicion, so a server whose pause ends meanwhile is not suspected at all.
_DETOUR_SECONDS = 1.25
#: Seconds for which that result counts, and a late response of a server of this datacenter.
_RECENT_SECONDS = 5.0


class _RoundTrips:
    """The last round trips to one server."""

    def __init__(self) -> None:
        self._samples: deque[float] = deque(maxlen=_SAMPLES)
        self._added_at = -inf

    def estimate(self, now: float) -> float | None:
        """Return the round trip; None if it is not known."""
        seconds = min(self._samples, default=inf)
        return None if seconds > QUIET_SECONDS and now > self._added_at + _LONG_SAMPLE_SECONDS else seconds

    def add(self, seconds: float, now: float) -> bool:
        """Add a measurement, and return whether another one is needed. A late one counts until a quicker one comes."""
        expected = self.estimate(now) or 0.0
        if seconds > expected + LATE_SECONDS:
            self._samples.clear()
        self._samples.append(seconds)
        self._added_at = now
        return seconds > min(expected + _SURPRISE_SECONDS, QUIET_SECONDS)


class ServerMonitor:
    """
    Watches the connections of a pool, and marks servers in a router; a L{LinkMonitor<txconsul.rpc.link.LinkMonitor>}
    and a L{ServerUser<txconsul.agent.routing.leader_checks.ServerUser>}.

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
        call_through: Callable[[RoutableServer, str], Deferred[Any]],
        on_change: Callable[[], object] = lambda: None,
    ) -> None:
        """
        @param peer_of: converts a server of the router for the pool.
        @param distance_to: the round trip to a server of another datacenter by gossip's coordinates, if it is known.
        @param call_through: makes a short call that a server of this datacenter passes on to another datacenter.
        @param on_change: called when a suspected server has responded, or is given up.
        """
        self.pings_while_waiting = is_server
        self._pool = pool
        self._router = router
        self._peer_of = peer_of
        self._distance_to = distance_to
        self._call_through = call_through
        self._on_change = on_change
        self._seconds = pool.clock.seconds
        self._log = ThrottledLog(pool.clock)
        self._alarm = Alarm(pool.clock, self._probe_suspected)
        self._round_trips: dict[Peer, _RoundTrips] = {}
        #: The checks that each suspected server has left without a sign of life.
        self._probes: Counter[tuple[str, str]] = Counter()
        #: By datacenter: when other servers were last asked to call it, and when one of them succeeded.
        self._asked_at: dict[str, float] = {}
        self._reached_at: dict[str, float] = {}
        #: The last suspected server of this datacenter that has responded, and when.
        self._late: tuple[Peer, float] | None = None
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
        round_trips, server = self._round_trips.get(peer), self._router.find(peer.datacenter, peer.address)
        seconds = None if round_trips is None else round_trips.estimate(self._seconds())
        if server is not None and self._is_remote(peer) and (seconds is None or self._router.is_suspected(server)):
            seconds = max(seconds or 0.0, self._distance_to(server) or 0.0)
        return min(seconds or 0.0, ROUND_TRIP_MAX)

    def on_round_trip(self, link: Link, seconds: float) -> None:
        peer, router = link.peer, self._router
        if peer not in self._round_trips:
            self._round_trips = {
                known_peer: round_trips
                for known_peer, round_trips in self._round_trips.items()
                if router.find(known_peer.datacenter, known_peer.address)
            }
            self._round_trips[peer] = _RoundTrips()
        self._probes.pop((peer.datacenter, peer.address), None)
        if self._round_trips[peer].add(seconds, self._seconds()):
            self._pool.probe(link.key)

    def on_response(self, link: Link) -> None:
        peer = link.peer
        self._reached_at.pop(peer.datacenter, None)
        server = self._router.find(peer.datacenter, peer.address)
        if server is not None and self._router.is_suspected(server):
            self._router.clear_suspicion(server)
            if not self._is_remote(peer):
                self._late = peer, self._seconds()
            self._log.info(
                peer,
                "A server responds again: server={peer.name} address={peer.address} datacenter={peer.datacenter}",
                peer=peer,
            )
            self._on_change()

    def on_slow(self, link: Link) -> None:
        peer, framed, is_second = link.key
        if self._is_remote(peer):
            self._pool.probe((peer, framed, not is_second))
            for server in self._router.servers_of(peer.datacenter):
                self.probe(server)
            if self.round_trip(peer) < QUIET_SECONDS:
                self._try_detours(peer.datacenter)
        else:
            for other in self._pool.links:
                if not self._is_remote(other.peer):
                    other.probe()

    def on_stalled(self, link: Link) -> None:
        peer = link.peer
        server = self._router.find(peer.datacenter, peer.address)
        is_silent = not link.is_server_heard_elsewhere()
        if is_silent and server is not None and not self._router.is_suspected(server):
            self._suspect(server, peer)
            for other in self._pool.links_to(peer) if self._is_remote(peer) else ():
                other.fail_unsent_calls()
        if self._is_remote(peer):
            link.set_aside(resends=not is_silent)
            link.interrupt_calls()
            return
        if link.is_ready:  # otherwise a paused server would get a new connection from each agent again and again
            link.set_aside(resends=True)
            self._pool.probe(link.key)
        if is_silent and (self.pings_while_waiting or not self._router.is_unreachable(peer.datacenter)):
            link.interrupt_calls()  # a client agent without another server can only wait

    # ---- suspected servers ----

    def _is_remote(self, peer: Peer) -> bool:
        return peer.datacenter != self._router.datacenter

    def _suspect(self, server: RoutableServer, peer: Peer) -> None:
        router, recent_since = self._router, self._seconds() - _RECENT_SECONDS
        router.suspect(server)
        self._probes.pop((peer.datacenter, peer.address), None)
        if self._reached_at.get(peer.datacenter, -inf) > recent_since:
            router.cut_off.add(peer.datacenter)
        if self._late is not None and self._late[1] > recent_since and not self._is_remote(peer):
            late = router.at(self._late[0].address)
            if late is not None and not router.is_suspected(late):  # all may be slow, and this one is measured
                router.prefer(late, instead_of=server)
        self._log.warn(
            peer,
            "A server does not respond: server={peer.name} address={peer.address} datacenter={peer.datacenter}",
            peer=peer,
        )
        if len(self._router.suspected) == 1:
            self._alarm.start(PROBE_SECONDS)

    def _try_detours(self, datacenter: str) -> None:
        """Call a datacenter through the other local servers. If one reaches it, client agents should not wait here."""
        now = self._seconds()
        if now < self._asked_at.get(datacenter, -inf) + _DETOUR_SECONDS:
            return
        self._asked_at[datacenter] = now

        def on_success(_: object) -> None:
            self._reached_at[datacenter] = self._seconds()

        for server in self._router.locals():
            if server.name not in self._router.own:
                call = self._call_through(server, datacenter).addTimeout(_DETOUR_SECONDS, self._pool.clock)
                call.addCallbacks(on_success, drop_frames)

    def _probe_suspected(self) -> None:
        router = self._router
        self._probes = Counter({key: self._probes[key] + 1 for key in router.suspected})
        newly_given_up = {key for key, probes in self._probes.items() if probes >= PROBES_MAX} - router.given_up
        router.given_up |= newly_given_up
        for datacenter in sorted({datacenter for datacenter, _ in newly_given_up} - {router.datacenter}):
            if router.is_unreachable(datacenter) and not router.is_awaited(datacenter):
                self._log.warn(
                    datacenter,
                    "Requests for a datacenter fail until one of its servers responds: datacenter={datacenter}",
                    datacenter=datacenter,
                )
        for server in [*router.suspected.values()]:
            self.probe(server)
        if router.suspected:
            self._alarm.start(PROBE_SECONDS)
        if newly_given_up:
            self._on_change()
