"""
Checks the health of the Raft servers. Every server does this, so that each can report it; only the leader acts on it
(L{txconsul.leader.raft_membership}).

Source: Consul's documentation of Autopilot.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable

from twisted.application.service import Service
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import LoopingCall
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.metrics.jobs import NoJob
from txconsul.raft.autopilot import AutopilotSettings, Health, Known, NodeStatus, ServerHealth, assess
from txconsul.raft.runner import Consensus
from txconsul.raft.stats import NEVER, Stats
from txconsul.records.operator.autopilot import AutopilotConfig
from txconsul.records.operator.raft import (
    READ_REPLICA,
    VOTER,
    AutopilotHealthReply,
    AutopilotServer,
    AutopilotServerHealth,
    AutopilotState,
)
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.state.store import Store
from txconsul.swim.probing import PingSample

#: Seconds between two health checks. Responses count if they arrive within half of that.
CHECK_SECONDS = 2.0

_SEGMENT_KEY = "consul-network-segment"
_SERF_STATUS = {
    NodeStatus.ALIVE: MemberStatus.ALIVE,
    NodeStatus.LEFT: MemberStatus.LEFT,
    NodeStatus.FAILED: MemberStatus.FAILED,
}


class ServerPool(typing.Protocol):
    """This datacenter's gossip pool."""

    def members(self) -> Iterable[Member]:
        """All members, including gone ones until they are forgotten; empty before the pool is open."""

    def servers(self) -> Iterable[Known]:
        """All servers, including failed ones and those that left."""

    def member_counts(self) -> tuple[int, int]:
        """Return the numbers of alive and of failed members."""

    def ping_sample(self) -> PingSample:
        """Ping some random members."""

    def releases(self) -> dict[str, tuple[int, int, int]]:
        """The txconsul releases of the servers, by id; zeros for Consul's own servers."""

    def name_of(self, id: str) -> str:
        """The node name of the server with an id; empty if unknown."""

    def stats(self, server: Known) -> Deferred[Stats]:
        """Request the statistics of another server, also of one that gossip does not have."""

    def force_leave(self, name: str) -> None:
        """Mark a failed server as left, also in the WAN pool."""


class Autopilot(Service):
    """
    Checks the health of the group, on every server.

    @ivar health: the last result; None before the first.
    @ivar on_assessed: is called after each result.
    @ivar on_metadata_missing: is called when the catalog begins to lack the metadata with this server's zone, as after
        its removal.
    """

    name = "autopilot"
    jobs = NoJob("its result is the health of the servers, which the doctor reports")
    _log = Logger("txconsul.leader")

    def __init__(
        self,
        store: Store,
        consensus: Consensus,
        group: ServerPool,
        config: AutopilotConfig,
        clock: IReactorTime,
        wall: Callable[[], bytes],
        silence: float = 0.0,
    ) -> None:
        """
        @param config: the settings until there are some in the state.
        @param wall: the wall clock, as Go's 15 bytes.
        @param silence: seconds that can pass without a message from an idle leader. They are added to the operator's
            threshold, which is meant for Consul's leader, whose messages are more frequent.
        """
        self._store = store
        self._consensus = consensus
        self._group = group
        self._config = config
        self._clock = clock
        self._wall = wall
        self._silence = silence
        self.health: Health | None = None
        self.on_assessed: Callable[[], None] = lambda: None
        self.on_metadata_missing: Callable[[], None] = lambda: None
        self._lacked_metadata = False
        self._loop = LoopingCall(self.check_health)
        self._loop.clock = clock
        self._requests: dict[str, Deferred[Stats]] = {}
        self._stats: dict[str, Stats] = {}
        self._last = Stats()
        self._end: IDelayedCall | None = None

    def startService(self) -> None:
        """Start the periodic checks."""
        super().startService()
        self._loop.start(CHECK_SECONDS)

    def stopService(self) -> None:
        """Stop the checks and cancel the requests."""
        super().stopService()
        self._loop.stop()
        if self._end is not None:
            self._end.cancel()
            self._end = None
        requests, self._requests = self._requests, {}
        for request in requests.values():
            request.cancel()

    @property
    def settings(self) -> AutopilotSettings:
        """The operator's settings."""
        config = self._store.tables.autopilot.rows.get("") or self._config
        return AutopilotSettings(
            cleanup_dead_servers=config.cleanup_dead_servers,
            last_contact_threshold=config.last_contact_threshold / SECOND + self._silence,
            max_trailing_logs=config.max_trailing_logs,
            min_quorum=config.min_quorum,
            server_stabilization_time=config.server_stabilization_time / SECOND,
            zone_tag=config.zone_tag,
        )

    @property
    def ignored_zone_tag(self) -> str:
        """The C{redundancy_zone_tag} of the stored settings, or else of this server's own, if it has no effect."""
        stored = self._store.tables.autopilot.rows.get("")
        if stored is None:
            return ""
        tags = (stored.redundancy_zone_tag, self._config.redundancy_zone_tag)
        return next((tag for tag in tags if tag and tag != stored.zone_tag), "")

    # ---- checks ----

    def check_health(self) -> None:
        """Request the statistics of all servers. Assess them when all have responded, or after half of the interval."""
        consensus = self._consensus
        if self._end is not None or not consensus.is_running:
            return
        contact, log = consensus.last_contact(), consensus.core.log
        self._last = Stats(NEVER if contact is None else contact, log.last_term, log.last)
        self._stats[consensus.id] = self._last
        for server in self._servers_to_ask():
            if server.id == consensus.id or server.status is NodeStatus.LEFT:
                continue
            if server.id in self._requests:
                self._warn("No health statistics from server={server} yet", server=server.name)
                continue
            request = self._requests[server.id] = maybeDeferred(self._group.stats, server)
            request.addCallbacks(
                self._stats_received,
                self._stats_failed,
                callbackArgs=(server.id,),
                errbackArgs=(server.id, server.name),
            )
        self._end = self._clock.callLater(CHECK_SECONDS / 2, self._assess)
        self._assess_if_complete()

    def _servers_to_ask(self) -> Iterable[Known]:
        """Return the servers in gossip, and at the leader also those that only respond in Raft."""
        servers_by_id, only_in_raft = {server.id: server for server in self._group.servers()}, self.only_in_raft()
        for server in self._consensus.configuration.servers:
            if server.id in only_in_raft:
                servers_by_id.setdefault(server.id, Known(server.id, server.id, server.address, NodeStatus.UNKNOWN))
        return servers_by_id.values()

    def _warn(self, message: str, **values: str) -> None:
        """Log a warning, on the leader only, so that the message appears once."""
        if self._consensus.is_leader:
            self._log.warn(message, **values)

    def _stats_received(self, stats: Stats, id: str) -> None:
        self._requests.pop(id, None)
        self._stats[id] = stats
        self._assess_if_complete()

    def _stats_failed(self, reason: Failure, id: str, name: str) -> None:
        if self._requests.pop(id, None) is not None:
            self._warn(
                "Cannot get health statistics from server={server}: {error}",
                server=name,
                error=reason.getErrorMessage(),
            )
            self._assess_if_complete()

    def _assess_if_complete(self) -> None:
        if not self._requests and self._end is not None:
            self._end.cancel()
            self._assess()

    def _assess(self) -> None:
        self._end = None
        before, consensus, settings = self.health, self._consensus, self.settings
        stats, self._stats = self._stats, {}  # later responses count in the next check
        zones = self._zones(settings.zone_tag)
        self.health = health = assess(
            before,
            settings,
            consensus.configuration,
            {server.id: server for server in self._group.servers()},
            stats,
            consensus.leader_id,
            self._last,
            self._clock.seconds(),
            zones,
        )
        lacks_metadata = bool(settings.zone_tag) and consensus.id in health.servers and consensus.id not in zones
        if lacks_metadata and not self._lacked_metadata:
            self.on_metadata_missing()
        self._lacked_metadata = lacks_metadata
        if before is not None and before.healthy != health.healthy and consensus.is_leader:
            unhealthy = ", ".join(
                server.known.name or id for id, server in health.servers.items() if not server.healthy
            )
            self._log.info(
                "autopilot: {how}", how=f"unhealthy servers: {unhealthy}" if unhealthy else "all servers are healthy"
            )
        self.on_assessed()

    def _zones(self, tag: str) -> dict[str, str]:
        """
        Return the servers' zones by ID, without servers whose agents have not registered their metadata, as after a
        restore. An agent always registers L{_SEGMENT_KEY}; the leader's registration of a member lacks that key.
        """
        metas = {server.id: self._meta(server.id) for server in self._consensus.configuration.servers if tag}
        return {id: meta.get(tag, "") for id, meta in metas.items() if meta and (tag in meta or _SEGMENT_KEY in meta)}

    # ---- results ----

    def missing_in_gossip(self) -> tuple[str, ...]:
        """Return the IDs of the servers of the group that are suspect or not alive in this server's gossip."""
        alive = {one.id for one in self._group.servers() if one.status is NodeStatus.ALIVE and not one.is_suspect}
        return tuple([server.id for server in self._consensus.configuration.servers if server.id not in alive])

    def count_nodes(self) -> int:
        """Return the number of nodes in the catalog."""
        return len(self._store.tables.nodes.rows)

    def only_in_raft(self) -> set[str]:
        """Return the IDs of the servers that respond to this leader in Raft, but are failed or unknown in gossip."""
        others = {server.id for server in self._group.servers() if server.status in (NodeStatus.ALIVE, NodeStatus.LEFT)}
        return self._consensus.core.responding(self._clock.seconds()) - others

    def last_index(self, id: str) -> int:
        """The last reported log index of a server; 0 if there is none."""
        server = None if self.health is None else self.health.servers.get(id)
        return 0 if server is None else server.stats.last_index

    def is_read_replica(self, id: str) -> bool:
        """Whether gossip reports a server as a read replica."""
        return any(server.id == id and server.read_replica for server in self._group.servers())

    def zone_of(self, id: str) -> str:
        """The redundancy zone of a server; empty if it has none."""
        server = None if self.health is None else self.health.servers.get(id)
        return "" if server is None else server.zone

    def _stable_since(self, server: ServerHealth) -> bytes:
        ago = self._clock.seconds() - server.stable_since
        return pack_time(unpack_time(self._wall()) - int(ago * SECOND))

    def reply(self) -> AutopilotHealthReply:
        """Return the last health assessment in the format of the RPC reply."""
        health = self.health
        if health is None:
            return AutopilotHealthReply()

        def describe(server: ServerHealth) -> AutopilotServerHealth:
            return AutopilotServerHealth(
                address=server.address,
                healthy=server.healthy,
                id=server.id,
                last_contact=int(server.stats.last_contact * SECOND),
                last_index=server.stats.last_index,
                last_term=server.stats.last_term,
                leader=server.id == health.leader,
                name=server.known.name,
                serf_status=_SERF_STATUS.get(server.known.status, MemberStatus.NONE).value,
                stable_since=self._stable_since(server),
                version=server.known.version,
                voter=server.is_voter,
            )

        return AutopilotHealthReply(
            failure_tolerance=health.failure_tolerance,
            healthy=health.healthy,
            servers=tuple([describe(server) for server in health.servers.values()]) or None,
        )

    def _meta(self, id: str) -> dict[str, str] | None:
        """The catalog's metadata of a server's node; None before it is registered."""
        node = self._store.tables.node_by_id(id)
        return None if node is None else node.meta

    def state(self) -> AutopilotState:
        """Return the health and the roles of all servers in the format of the HTTP API."""
        if self.health is None:
            return AutopilotState()

        def describe(server: ServerHealth) -> AutopilotServer:
            return AutopilotServer(
                id=server.id,
                name=server.known.name,
                address=server.address,
                node_status=server.known.status.value,
                version=server.known.version,
                last_contact=int(server.stats.last_contact * SECOND),
                last_term=server.stats.last_term,
                last_index=server.stats.last_index,
                healthy=server.healthy,
                stable_since=self._stable_since(server),
                redundancy_zone=server.zone,
                status=server.role.value,
                meta=self._meta(server.id),
                read_replica=server.known.read_replica,
                node_type=READ_REPLICA if server.known.read_replica else VOTER,
            )

        health = self.health
        state = AutopilotState(
            healthy=health.healthy,
            failure_tolerance=health.failure_tolerance,
            optimistic_failure_tolerance=health.failure_tolerance,
            servers={id: describe(server) for id, server in health.servers.items()},
            leader=health.leader,
            voters=health.voters,
            read_replicas=tuple([id for id, server in health.servers.items() if server.known.read_replica]),
        )
        if not health.zone_tag:
            return state
        from txconsul.leader.autopilot_zone_state import with_zones

        return with_zones(state, health)
