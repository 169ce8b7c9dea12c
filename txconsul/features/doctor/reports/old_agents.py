"""Finds the agents whose release of txconsul is too old to share a cluster with this one."""

from __future__ import annotations

from twisted.logger import Logger

from txconsul.agent.pools.pools import Pools
from txconsul.door.authorizer import Authorizer
from txconsul.gossip.pool import GossipPool
from txconsul.serf.members import SERVER_ROLE, Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, MemberEvent
from txconsul.serf.server_members import OLDEST_RELEASE, release_of


class OldAgents:
    """Names such agents in the log and to the doctor. A client agent logs only servers."""

    _log = Logger("txconsul.agent")

    def __init__(self, pools: Pools, datacenter: str) -> None:
        """Begin to log the members that join."""
        self._pools = pools
        self._datacenter = datacenter
        self._logged: set[str] = set()
        pools.listen(self._on_event)

    def releases(self, authorizer: Authorizer) -> dict[str, str]:
        """Return their releases, by their names. Client agents are listed only if the token may read their nodes."""
        return {
            member.name: release
            for pool in (self._pools.lan, self._pools.wan)
            if pool is not None and pool.node is not None
            for member in pool.node.members
            if (release := self._old_release(pool, member))
            and (member.tags.get("role") == SERVER_ROLE or authorizer.may("read", "node", member.name))
        }

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if not isinstance(event, MemberEvent):
            return
        member = event.member
        if not (release := self._old_release(pool, member)):
            self._logged.discard(member.name)
        elif member.name not in self._logged and SERVER_ROLE in (member.tags.get("role"), pool.core.tags.get("role")):
            self._logged.add(member.name)
            self._log.warn(
                "An agent is too old to share a cluster with this one. Upgrade it to txconsul {oldest} or later:"
                " node={node} release={release}",
                oldest=".".join(map(str, OLDEST_RELEASE)),
                node=member.name,
                release=release,
            )

    def _old_release(self, pool: GossipPool, member: Member) -> str:
        """Return a living member's release if it is too old. The servers of this datacenter count in the LAN pool."""
        release = release_of(member.tags.get("build", ""))
        if release >= OLDEST_RELEASE or not any(release) or member.status is not MemberStatus.ALIVE:
            return ""
        is_repeated = pool is self._pools.wan and member.tags.get("dc") == self._datacenter
        return "" if is_repeated else ".".join(map(str, release))
