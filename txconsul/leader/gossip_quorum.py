"""
Notices that the leader's gossip fails while Raft works, as with a closed port or a wrong key.

Such a leader sees healthy members fail, and other agents cannot forward requests to it. It hands over only to a voter
whose gossip has a quorum, so leadership stays where it is if gossip fails everywhere. It also stays if it reaches half
of the pool, since its successor would fail all those members. It then believes its gossip about client agents.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.leader.autopilot import CHECK_SECONDS, Autopilot, ServerPool
from txconsul.raft.autopilot import ChangeKind, ServerChange, ServerHealth, has_gossip_quorum
from txconsul.raft.runner import Consensus
from txconsul.swim.probing import PingSample

#: Seconds without a quorum that make an outage. After a start or a partition, Raft may be a little ahead of gossip.
OUTAGE_SECONDS = 5.0
#: Seconds after an outage in which the other members can return, before their failures count.
RECOVERY_SECONDS = 15.0
#: Seconds between two attempts to hand over. Writes wait during each.
HAND_OVER_SECONDS = 30.0
#: The best of so many samples counts, so that chance and lost packets cause no handover. The newest is still under way.
_SAMPLES = 4
#: Members that had failed so many health checks before the quorum was lost are no part of the pool.
_EARLIER_CHECKS = 30


class GossipQuorum:
    """Follows whether the leader gossips with a quorum of the voters, during one leadership."""

    _log = Logger("txconsul.leader")

    def __init__(self, autopilot: Autopilot, consensus: Consensus, group: ServerPool, clock: IReactorTime) -> None:
        self._autopilot = autopilot
        self._consensus = consensus
        self._group = group
        self._samples: deque[PingSample] = deque(maxlen=_SAMPLES)
        self._failed_earlier: deque[int] = deque(maxlen=_EARLIER_CHECKS)
        self._now = clock.seconds
        self._lacks_since: float | None = None
        self._trusted_from = self._trusted_about_clients_from = self._hands_over_from = self._now()
        self._has_outage = False

    def is_trusted(self) -> bool:
        """Return whether the leader may believe its gossip that a member is gone."""
        return self._now() >= self._trusted_from and self._has_quorum(self._consensus.id)

    def is_trusted_about_clients(self) -> bool:
        """Return whether the leader may believe its gossip that a client agent is gone."""
        if not self._has_outage:
            return self.is_trusted()
        # Older samples would hide that the leader has just lost the rest of the pool too.
        return self._now() >= self._trusted_about_clients_from and self._reaches_half_of_pool([*self._samples][-2:])

    def check(self) -> None:
        """Take note of a new assessment, and log the start and the end of an outage."""
        now, had_outage = self._now(), self._has_outage
        if self._has_quorum(self._consensus.id):
            self._lacks_since = None
            self._samples.clear()
            self._failed_earlier.append(self._group.member_counts()[1])
        else:
            self._samples.append(self._group.ping_sample())
            if self._lacks_since is None:
                self._lacks_since = now
        self._has_outage = self._lacks_since is not None and now - self._lacks_since >= OUTAGE_SECONDS
        if self._has_outage:
            self._trusted_from = now + RECOVERY_SECONDS
            if not self._reaches_half_of_pool(self._samples):
                self._trusted_about_clients_from = self._trusted_from
            if not had_outage:
                self._log.warn(
                    "This leader has a quorum in Raft, but not in gossip, so it fails and removes no server, and"
                    " client agents only while it reaches half of the pool. Check the gossip key and the LAN gossip"
                    " port of the servers"
                )
        elif had_outage:
            self._log.info("This leader has a quorum in gossip again")

    def take_hand_over(self) -> ServerChange | None:
        """Return the leadership transfer that is due, if there is one, and postpone the next."""
        if not self._has_outage or self._now() < self._hands_over_from or self._reaches_half_of_pool(self._samples):
            return None
        # Consul's servers report no missing servers, so they come last. They never hand over again.
        for server in sorted(self._reporting(), key=lambda server: not server.stats.missing_in_gossip):
            stats, known = server.stats, server.known
            is_current = stats.last_term == self._consensus.term and not stats.is_frozen
            if is_current and not known.read_replica and self._has_quorum(server.id):
                self._hands_over_from = self._now() + HAND_OVER_SECONDS
                return ServerChange(ChangeKind.HAND_OVER, server.id, server.address, known.name)
        return None

    def _reaches_half_of_pool(self, samples: Iterable[PingSample]) -> bool:
        """Return whether this leader and the members that respond to its pings (one or more) are half of the pool."""
        alive, failed = self._group.member_counts()
        size = alive + max(failed - min(self._failed_earlier, default=0), 0)
        known = {server.id for server in self._group.servers()}
        if any(server.id not in known for server in self._reporting()):
            size = max(size, self._autopilot.count_nodes())  # after a restart, gossip knows only those that it reaches
        reached = max(sample.reached for sample in samples)
        return reached > 0 and 2 * (reached + 1) >= size

    def _reporting(self) -> list[ServerHealth]:
        """Return the voters that have responded in one of the last two health checks."""
        health, since = self._autopilot.health, self._now() - 2 * CHECK_SECONDS
        servers = () if health is None else health.servers.values()
        return [server for server in servers if server.is_voter and server.reported_at > since]

    def _has_quorum(self, id: str) -> bool:
        missing = {server.id: server.stats.missing_in_gossip for server in self._reporting()}
        missing[self._consensus.id] = self._autopilot.missing_in_gossip()
        return has_gossip_quorum(self._consensus.configuration, id, missing)
