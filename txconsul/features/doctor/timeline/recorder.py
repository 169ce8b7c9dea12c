"""
Records what a server sees, in memory.

It has no timer: the end of each interval of the metrics calls it. It examines the datacenter only while there are
signs of trouble, so a healthy one sends nothing for the timeline.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Collection, Hashable, Sequence

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.logger import Logger

from txconsul.acl.shared_rate import TokenBucket
from txconsul.basics.backoff import Backoff
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.server_context import ServerContext
from txconsul.features.doctor.timeline.events import MemberTransition, check_events, member_events
from txconsul.features.doctor.timeline.findings import ENDED_MAX, FindingHistory
from txconsul.features.doctor.timeline.load import LoadHistory
from txconsul.gossip.pool import GossipPool
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.metrics.jobs import NoJob
from txconsul.raft.runner import Consensus, Observer
from txconsul.records.health import PASSING, SERF_HEALTH
from txconsul.records.operator import timeline
from txconsul.records.operator.doctor import WARNING, Diagnosis
from txconsul.records.operator.timeline import ServerTimeline, TimelineEvent
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import server_of
from txconsul.state.catalog.check_history import RECENT_MAX
from txconsul.system.scheduling.timers import in_background

#: The most changes that are remembered: of the leader, of servers, and restores; and of client agents.
RARE_MAX, MEMBERS_MAX = 200, 5000
#: The pauses between examinations that find nothing new.
PAUSES = Backoff(20, 300)
#: The most examinations each second, and in a burst. Under overload, signs and findings never stop changing.
EXAMINATION_RATE, EXAMINATION_BURST = 1 / 60, 6
#: For so many seconds after its start, a server learns of members that have been there before.
_LEARNING_SECONDS = 60
_MEMBER_KINDS = {
    EventKind.JOIN: timeline.MEMBER_JOINED,
    EventKind.FAILED: timeline.MEMBER_FAILED,
    EventKind.LEAVE: timeline.MEMBER_LEFT,
}


class TimelineRecorder(Service, Observer):
    """The events, findings and load of one server."""

    jobs = NoJob("it only records, and what fails in an examination is a finding")
    _log = Logger("txconsul.server")

    def __init__(
        self,
        server: ServerContext,
        consensus: Consensus,
        pool: GossipPool,
        signs: Callable[[], Collection[Hashable]],
        examine: Callable[[], Awaitable[Diagnosis]],
    ) -> None:
        """
        Begin without events.

        @param signs: returns the signs of trouble that this server sees without asking others.
        """
        self._server = server
        self._wall_ns = server.leader.wall
        self._consensus = consensus
        self._pool = pool
        self._signs = signs
        self._examine = examine
        self._since = self._wall_ns()
        self._leaders: deque[TimelineEvent] = deque(maxlen=RARE_MAX)
        self._restores: deque[TimelineEvent] = deque(maxlen=RARE_MAX)
        self._servers: deque[MemberTransition] = deque(maxlen=RARE_MAX)
        self._members: deque[MemberTransition] = deque(maxlen=MEMBERS_MAX)
        self._findings = FindingHistory()
        self._load = LoadHistory(server.metrics)
        #: The term of the last leader; None before the first.
        self._term: int | None = None
        #: The signs at the last interval, and those that had lasted at the last examination.
        self._last_signs: frozenset[Hashable] = frozenset()
        self._examined_signs = self._last_signs
        self._unchanged = 0
        self._due = 0.0
        self._allowed = TokenBucket(EXAMINATION_RATE, EXAMINATION_BURST, server.clock.seconds())
        self._examining = False
        consensus.observe(self)

    # ---- events ----

    def leader_changed(self, leader: str, address: str) -> None:
        """Note an election. After a restart, the leader that a server learns of is no news."""
        term, last_event = self._consensus.term, self._leaders[-1] if self._leaders else None
        if not leader:
            if self._term is not None and (last_event is None or last_event.kind != timeline.LEADER_LOST):
                self._leaders.append(self._event(timeline.LEADER_LOST, "There is no leader", WARNING, term=self._term))
            return
        if term == self._term:  # only this server had lost contact
            if last_event is not None and last_event.kind == timeline.LEADER_LOST:
                self._leaders.pop()
        elif self._term is not None or self._consensus.is_leader:
            name = self._server.node_name(leader) or address
            event = self._event(timeline.LEADER_ELECTED, f"{name} was elected leader", timeline.INFO, term=term)
            self._leaders.append(replace(event, nodes=(name,)))
        self._term = term

    def snapshot_restored(self) -> None:
        """Note that an operator has restored a snapshot."""
        self._restores.append(self._event(timeline.RESTORE, "A snapshot was restored", WARNING))

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """Record a change of a member; see L{txconsul.agent.pools.pools.Pools.listen}."""
        if pool is not self._pool or not isinstance(event, MemberEvent) or event.kind not in _MEMBER_KINDS:
            return
        now, member = self._wall_ns(), event.member
        changes = self._members if server_of(member) is None else self._servers
        is_starting = now - self._since < _LEARNING_SECONDS * SECOND
        if not (is_starting and self._is_old_news(event)):
            changes.append(MemberTransition(now, _MEMBER_KINDS[event.kind], member.name))

    def _is_old_news(self, event: MemberEvent) -> bool:
        """Whether the catalog says so already, or may."""
        if not self._server.status.caught_up:
            return True
        check = self._server.store.tables.checks.rows.get((event.member.name.lower(), SERF_HEALTH.lower()))
        return event.kind is EventKind.JOIN and check is not None and check.status == PASSING

    def _event(self, kind: str, title: str, severity: str, term: int = 0) -> TimelineEvent:
        time, name = pack_time(self._wall_ns()), self._server.own_name
        return TimelineEvent(time=time, kind=kind, title=title, severity=severity, seen_by=name, term=term)

    # ---- load and findings ----

    def on_interval(self, end: int) -> None:
        """
        Record the load of a metrics interval. Examine the cluster if new signs of trouble have lasted for a whole
        interval, and from time to time while there are signs or findings.
        """
        self._load.add_interval(end)
        signs = frozenset(self._signs())
        lasting_signs, self._last_signs = signs & self._last_signs, signs
        now = self._server.clock.seconds()
        if not self.running or self._examining or not self._allowed.has(1, now):
            return
        has_changed = lasting_signs != self._examined_signs
        if has_changed:
            self._examined_signs, self._unchanged = lasting_signs, 0
        is_due = bool(lasting_signs or self._findings.lasting) and (has_changed or now >= self._due)
        if is_due and self._allowed.take(now):
            in_background(self._note_findings(), self._log, "Cannot examine for the timeline")

    async def _note_findings(self) -> None:
        self._unchanged += 1
        self._due = self._server.clock.seconds() + PAUSES.pause(self._unchanged)
        self._examining = True
        try:
            diagnosis = await self._examine()
        except Exception:
            if self.running:
                raise
            return  # the server has stopped meanwhile
        finally:
            self._examining = False
        servers = [server.name for server in diagnosis.summary.servers]
        if self._findings.update(diagnosis.findings, servers, self._wall_ns()):
            self._unchanged, self._due = 0, self._server.clock.seconds() + PAUSES.pause(1)

    # ---- reading ----

    def read(self, authorizer: Authorizer, limit: int) -> Steps[ServerTimeline]:
        """Return the last day's timeline as far as a token may read it, with at most C{limit} events of each group."""
        name, cutoff = self._server.own_name, self._wall_ns() - timeline.TIMELINE_SECONDS * SECOND
        checks, ended = self._server.store.check_history.recent, self._findings.ended
        oldest_if_full = {
            timeline.LEADERS: len(self._leaders) == RARE_MAX and unpack_time(self._leaders[0].time),
            timeline.RESTORES: len(self._restores) == RARE_MAX and unpack_time(self._restores[0].time),
            timeline.SERVERS: len(self._servers) == RARE_MAX and self._servers[0].time,
            timeline.MEMBERS: len(self._members) == MEMBERS_MAX and self._members[0].time,
            timeline.CHECKS: len(checks) == RECENT_MAX and checks[0][0],
            timeline.FINDINGS: len(ended) == ENDED_MAX and ended[0].ended,
        }
        truncated = {group for group, time in oldest_if_full.items() if time > cutoff}

        def newest(group: str, events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
            recent = [event for event in events[-limit - 1 :] if unpack_time(event.time) > cutoff]
            if len(recent) > limit:
                truncated.add(group)
            return [replace(event, seen_by=name) for event in recent[max(0, len(recent) - limit) :]]

        shared = newest(timeline.SERVERS, (yield from member_events(self._servers, authorizer, servers=True)))
        shared += newest(timeline.MEMBERS, (yield from member_events(self._members, authorizer, servers=False)))
        shared += newest(timeline.CHECKS, (yield from check_events(checks, authorizer)))
        yield
        own = newest(timeline.LEADERS, list(self._leaders)) + newest(timeline.RESTORES, list(self._restores))
        findings = [period for period in self._findings.readable(authorizer, name) if not 0 < period.ended < cutoff]
        return ServerTimeline(
            node=name,
            since=self._since,
            leads=self._consensus.term if self._consensus.is_leader else 0,
            shared=tuple(shared),
            own=tuple(own),
            findings=tuple(findings),
            truncated=tuple(sorted(truncated)),
            load=tuple(self._load.points),
        )
