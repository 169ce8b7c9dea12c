"""Logs the members that join a gossip pool, leave it or fail. Departure: Consul has a line for each, however many."""

from __future__ import annotations

from dataclasses import dataclass, field
from ipaddress import ip_address

from twisted.logger import Logger

from txconsul.gossip.pool import GossipPool
from txconsul.language.host_port import join_address
from txconsul.serf.members import SERVER_ROLE
from txconsul.serf.outputs import Event, EventKind, MemberEvent

#: Seconds for which L{LINES_MAX} counts, and after which the other members are summarized.
INTERVAL = 10.0
#: The most members that get a line of their own for one kind of event. Servers and client agents are counted apart.
LINES_MAX = 20
#: The most names in a summary.
NAMES_MAX = 50

_VERBS = {EventKind.JOIN: "joined", EventKind.LEAVE: "left", EventKind.FAILED: "failed"}

_log = Logger("txconsul.agent")


@dataclass
class _Interval:
    """The events of one kind in one interval. C{names} has the first members without a line of their own."""

    ends_at: float
    count: int = 0
    names: list[str] = field(default_factory=list)


class MemberLog:
    """Logs the changes of one pool's members, and summarizes them if there are many."""

    def __init__(self, pool: GossipPool, area: str) -> None:
        """
        Make the log for one pool.

        @param area: C{LAN} or C{WAN}.
        """
        self._pool = pool
        self._area = area
        self._intervals: dict[tuple[str, str], _Interval] = {}

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """Handle a gossip event."""
        if pool is not self._pool or not isinstance(event, MemberEvent) or event.kind not in _VERBS:
            return
        member, verb, now = event.member, _VERBS[event.kind], pool.clock.seconds()
        if member.name == pool.name:
            return
        role = "server" if member.tags.get("role") == SERVER_ROLE else "client"
        interval = self._intervals.get((verb, role))
        if interval is None or now >= interval.ends_at:
            interval = self._intervals[verb, role] = _Interval(now + INTERVAL)
        interval.count += 1
        if interval.count <= LINES_MAX:
            address = join_address(str(ip_address(member.addr)), member.port)
            text = "({area}) Member {verb}: node={node} role={role} address={address}"
            _log.info(text, area=self._area, verb=verb, node=member.name, role=role, address=address)
        elif len(interval.names) < NAMES_MAX:
            interval.names.append(member.name)
        if interval.count == LINES_MAX + 1:
            self._summarize_in(interval.ends_at - now, verb, role, interval)

    def _summarize_in(self, seconds: float, verb: str, role: str, interval: _Interval) -> None:
        def summarize(now: float) -> None:
            count = interval.count - LINES_MAX
            nodes = ",".join(interval.names) + (",..." if count > NAMES_MAX else "")
            text = "({area}) More members {verb}: count={count} role={role} nodes={nodes}"
            _log.info(text, area=self._area, verb=verb, count=count, role=role, nodes=nodes)

        self._pool.do(lambda node, now: node.swim.alarms.set(now + seconds, summarize))
