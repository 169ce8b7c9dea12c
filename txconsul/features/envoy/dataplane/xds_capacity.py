"""
Spread the xDS streams of proxies without an agent over the servers.

Each server accepts its share, and refuses or ends further streams. Their dataplanes then connect to another server.
Before that, it asks the other servers whether they are alive: gossip needs several seconds to notice a failure, and the
proxies of a failed server come at once.

Source: Consul's documentation of Consul Dataplane and of C{performance.enable_xds_load_balancing}.
"""

from __future__ import annotations

import typing
from collections.abc import Iterator
from typing import TYPE_CHECKING

from twisted.internet.defer import DeferredList, maybeDeferred

from txconsul.agent.grpc_services.server_discovery import ready_servers
from txconsul.agent.routing.routing import Routing
from txconsul.features.envoy.dataplane.leader_contact import is_recent
from txconsul.metrics.metrics import Gauge
from txconsul.serf.server_members import ServerParts, by_id
from txconsul.state.schema.usage import MESH
from txconsul.system.scheduling.alarm import Alarm

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: How much more than an equal share a server accepts.
MARGIN_PERCENT = 10
#: Seconds between two rounds of draining.
DRAIN_SECONDS = 1.0
#: Seconds in which another server must respond to count as alive.
RESPONSE_SECONDS = 1.0

_PROXY_KINDS = tuple([kind for kind in MESH if kind != "connect-native"])


def streams_max(proxies: int, servers: int) -> int:
    """
    The share of one server, rounded up.

    >>> streams_max(300, 3), streams_max(2, 3)
    (110, 1)
    """
    return -(-proxies * (100 + MARGIN_PERCENT) // (servers * 100))


def drain_rate(proxies: int) -> int:
    """
    How many streams a server ends in one round.

    >>> [drain_rate(proxies) for proxies in (10, 767, 768, 2816, 20_000)]
    [1, 1, 2, 10, 10]
    """
    return min(max(proxies // 256 - 1, 1), 10)


class ProxyStream(typing.Protocol):
    """The stream of one proxy."""

    def admitted(self) -> None:
        """It may be served."""

    def rejected(self) -> None:
        """It must end, and does not count any more."""


class XDSCapacity:
    """The streams of one server. A single server has no limit."""

    def __init__(self, server: ServerContext, node_id: str, routing: Routing, *, enabled: bool) -> None:
        """@param enabled: otherwise every stream is admitted."""
        self._server = server
        self._node_id = node_id
        self._routing = routing
        self._enabled = enabled
        self._admitted: dict[ProxyStream, None] = {}
        self._waiting: dict[ProxyStream, None] = {}
        self._is_asking = False
        self._is_drain_due = False
        self._draining = Alarm(server.clock, self._check_excess)
        self._drained = server.metrics.counter("xds.server.streamDrained")
        server.metrics.gauges(self._gauges)

    def add(self, session: ProxyStream) -> None:
        """Admit a stream now if there is room. Otherwise decide when the other servers have responded."""
        if self._room(len(self._other_servers())) > 0:
            self._admit(session)
        else:
            self._waiting[session] = None
            self._ask_servers()

    def remove(self, session: ProxyStream) -> None:
        """Forget a stream, if it is known."""
        self._admitted.pop(session, None)
        self._waiting.pop(session, None)
        if not self._admitted:
            self._draining.cancel()

    def _admit(self, session: ProxyStream) -> None:
        if not self._admitted and self._enabled:
            self._draining.start(DRAIN_SECONDS)
        self._admitted[session] = None
        session.admitted()

    # ---- the limit ----

    def _proxies(self) -> int:
        counts = self._server.store.tables.usage.counts
        return sum(counts[kind] for kind in _PROXY_KINDS)

    def _other_servers(self) -> list[ServerParts]:
        """Return the other servers that can take streams. A dataplane uses the same port at all servers."""
        if not self._enabled:
            return []
        servers_by_id = by_id(server for server in self._routing.router.locals() if isinstance(server, ServerParts))
        this_server = servers_by_id.pop(self._node_id, None)
        ready = [servers_by_id[server.id] for server in ready_servers(self._server) if server.id in servers_by_id]
        return [server for server in ready if this_server is not None and _ports(server) == _ports(this_server)]

    def _room(self, others: int) -> int:
        """How many more streams this server accepts beside a number of other servers; negative if it has too many."""
        return streams_max(self._proxies(), 1 + others) - len(self._admitted) if others else 1

    def _gauges(self) -> Iterator[Gauge]:
        ideal = streams_max(self._proxies(), 1 + len(self._other_servers())) if self._enabled else 0
        yield Gauge("xds.server.idealStreamsMax", ideal)

    # ---- above the limit ----

    def _check_excess(self) -> None:
        self._draining.start(DRAIN_SECONDS)
        if self._room(len(self._other_servers())) < 0:
            self._is_drain_due = True
            self._ask_servers()

    def _ask_servers(self) -> None:
        """Count the servers that respond and have a leader, then admit or reject the streams that wait now."""
        if self._is_asking:
            return
        self._is_asking = True
        waiting_streams, clock = [*self._waiting], self._server.clock
        requests = [
            maybeDeferred(self._routing.stats, server).addTimeout(RESPONSE_SECONDS, clock)
            for server in self._other_servers()
        ]
        DeferredList(requests, consumeErrors=True).addCallback(
            lambda results: self._decide(
                waiting_streams,
                sum(
                    responded and is_recent(stats.last_contact) and not stats.is_frozen for responded, stats in results
                ),
            )
        )

    def _decide(self, sessions: list[ProxyStream], others: int) -> None:
        self._is_asking = False
        for session in sessions:
            if session in self._waiting:
                del self._waiting[session]
                if self._room(others) > 0:
                    self._admit(session)
                else:
                    session.rejected()
        if self._is_drain_due:
            self._is_drain_due = False
            self._drain(min(-self._room(others), drain_rate(self._proxies())))
        if self._waiting:
            self._ask_servers()

    def _drain(self, count: int) -> None:
        for session in self._server.rng.sample([*self._admitted], max(count, 0)):
            self.remove(session)
            self._drained.add()
            session.rejected()


def _ports(server: ServerParts) -> tuple[int, int]:
    return server.grpc_port, server.grpc_tls_port
