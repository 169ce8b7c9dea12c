"""
What a server knows of the problems of its datacenter's members. It is in memory only, and not in Raft.

A server keeps one report for each living client agent, so gossip limits their number. Agents repeat their reports, and
a server that has restarted gets them again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import succeed

from txconsul.agent.pools.pools import Pools
from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import within
from txconsul.api.methods.operator.cluster import report_problems
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest
from txconsul.features.doctor.reports.copies import CopyFinder
from txconsul.features.doctor.reports.gossip_keys import KeyComparison, PingedMembers
from txconsul.features.doctor.reports.last_writes import LastWrites
from txconsul.features.doctor.reports.problem_groups import ProblemGroups
from txconsul.features.doctor.reports.problem_sender import REPLY_SECONDS, repeat_seconds
from txconsul.features.doctor.rules.clients import is_known_problem
from txconsul.gossip.pool import GossipPool
from txconsul.language.duration import SECOND
from txconsul.records.operator.client_problems import (
    ACLS_OFF,
    FAILING_JOB,
    OF_SETTINGS,
    REFUSED_CERTIFICATE,
    REFUSED_TOKEN,
    UNREACHABLE_SERVERS,
    UNREPORTED_TAG,
    UNSYNCED_NODE,
    ClientProblem,
    MemberProblems,
    ReportProblemsReply,
    ReportProblemsRequest,
)
from txconsul.records.operator.shared_settings import SHARED_SETTINGS
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import has_extensions

#: A report ends if so many repetitions did not arrive.
MISSED_MAX = 2.5
#: The members that are looked at in one step.
MEMBERS_PER_STEP = 50
_OBSTACLES = (ACLS_OFF, REFUSED_TOKEN, REFUSED_CERTIFICATE, UNREACHABLE_SERVERS)
#: What stands for a problem that only a newer release knows.
_UNKNOWN = ClientProblem(code=FAILING_JOB)


class _Stored(NamedTuple):
    """
    @ivar problems: each with its start, in seconds since 1970.
    @ivar until: by the reactor's clock.
    """

    problems: tuple[tuple[ClientProblem, int], ...]
    until: float


class ClientReports:
    """Keeps the problems that client agents report to a server, and groups them with the problems that gossip shows."""

    def __init__(self, context: ServerContext, pools: Pools, routing: Routing, wall_ns: Callable[[], int]) -> None:
        """Begin with no reports, and subscribe to the events of the gossip pools."""
        self._context = context
        self._lan = pools.lan
        self._routing = routing
        self._wall_ns = wall_ns
        self._reports: dict[str, _Stored] = {}
        self._started_at = context.clock.seconds()
        #: Since when a member has had its L{UNREPORTED_TAG}, in seconds since 1970.
        self._unreported_since: dict[str, int] = {}
        self._keys = [KeyComparison(context, pools, pool, wall_ns) for pool in (pools.lan, pools.wan) if pool]
        self._pinged = PingedMembers(pools.lan)
        self._copies = CopyFinder(pools.lan)
        self.last_writes = LastWrites(context, pools.lan)
        pools.listen(self._on_event)

    def take(self, request: ReportProblemsRequest, token: str) -> ReportProblemsReply:
        """
        Store the list of problems that a client agent has reported about itself, and relay the list to the other
        servers.

        @return: a reply with this server's time and its default for intentions, for the client agent to compare.
        @raise InvalidRequest: the request lists problems, but does not name a living client agent.
        """
        member = self._lan.core.members.get(request.node)
        is_known = member is not None and _is_living_client(member)
        if request.problems and not is_known:
            raise InvalidRequest("this server knows no living client agent with that name")
        previous_report = self._reports.pop(request.node, None)
        if request.problems:
            self._reports[request.node] = self._to_stored(request, previous_report)
        # An empty report must also end one that only the other servers have, since this one is new or refused it.
        is_new = self._context.clock.seconds() < self._started_at + self._report_seconds()
        if not request.relayed and (request.problems or previous_report or is_new or not is_known):
            self._relay(replace(request, token="", relayed=True), token)
        return self._reply()

    def _reply(self) -> ReportProblemsReply:
        policy = self._context.agent.intention_policy or ("allow" if self._context.acl_default_allow else "deny")
        return ReportProblemsReply(time=self._wall_ns(), intention_policy=policy)

    def _to_stored(self, request: ReportProblemsRequest, before: _Stored | None) -> _Stored:
        now, seconds = self._wall_ns() // SECOND, self._context.clock.seconds()
        earlier_problems = before.problems if before and seconds < before.until else ()
        start_times = {(problem.code, problem.name): since for problem, since in earlier_problems}
        known = [problem if _is_known(problem) else _UNKNOWN for problem in request.problems]
        problems = [(one, start_times.get((one.code, one.name)) or max(now - one.age, 0)) for one in known]
        return _Stored(tuple(problems), seconds + self._report_seconds())

    def _report_seconds(self) -> float:
        """Return how long a server keeps a report that is not repeated."""
        return MISSED_MAX * repeat_seconds(len(self._lan.core.members))

    def _relay(self, request: ReportProblemsRequest, token: str) -> None:
        """
        Send a report to the other servers. Each checks the token itself, and a server that misses the report gets the
        next.
        """
        for server in self._routing.router.locals():
            if server.has_extensions and server.name != self._context.own_name:
                call = self._routing.forwarder.ask(server, report_problems.name, request, token)
                within(REPLY_SECONDS, self._context.clock, call).addErrback(lambda _: None)

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if pool is not self._lan or not isinstance(event, MemberEvent):
            return
        name, is_present = event.member.name, event.kind in (EventKind.JOIN, EventKind.UPDATE)
        self._copies.on_member(event.member, is_present)
        if is_present and UNREPORTED_TAG in event.member.tags:
            self._unreported_since.setdefault(name, self._wall_ns() // SECOND)
        else:
            self._unreported_since.pop(name, None)
        if is_present and _is_living_client(event.member) and not has_extensions(event.member):
            self.last_writes.watch(name)
        else:
            self.last_writes.forget(name)
        if not is_present:
            self._reports.pop(name, None)

    def troubled(self, count: int) -> list[str]:
        """
        Return the names of the client agents that have most recently had trouble.

        The list begins with up to C{count} agents that have reported a problem to this server. Then follow up to
        C{count} agents that say in a gossip tag that their reports to the servers fail. Each part has the most recent
        agent first.
        """
        return [name for names in (self._reports, self._unreported_since) for name in islice(reversed(names), count)]

    async def summarize(self, authorizer: Authorizer, missed: Iterable[str]) -> MemberProblems:
        """
        Return the problems that this server knows of in gossip members, grouped by kind of problem.

        @param authorizer: the caller's permissions. Names of nodes and services that it may not read are left out.
        @param missed: the names of failed servers. The leader pings them to find out why they have failed.
        """
        groups = ProblemGroups(authorizer)
        pending_pings = self._pinged.add_to(groups, missed) if self._context.status.is_leader else succeed([])
        pending_copies = self._copies.add_to(groups)
        key_comparisons = [keys.add_to(groups) for keys in self._keys]
        reporting, not_reporting = await self._context.slices.run(self.add_clients(groups))
        await pending_pings
        await pending_copies
        keys_compared = [await comparison for comparison in key_comparisons]
        result = groups.result()
        return MemberProblems(
            groups=tuple(group for group in result if group.code not in OF_SETTINGS),
            settings=tuple(group for group in result if group.code in OF_SETTINGS),
            reporting=reporting,
            not_reporting=not_reporting,
            encrypted=self._lan.keyring is not None,
            keys_compared=keys_compared[0],
        )

    def add_clients(self, groups: ProblemGroups) -> Steps[tuple[int, int]]:
        """
        Add the problems of all living client agents to C{groups}, in steps.

        @return: two counts of living client agents: those whose release can report problems to servers, and all others.
        """
        counts, now = [0, 0], self._context.clock.seconds()
        for number, member in enumerate(self._lan.core.members, 1):
            if _is_living_client(member):
                counts[not has_extensions(member)] += 1
                for problem, since in self._problems_of(member, now):
                    groups.add(member.name, problem, since)
            if number % MEMBERS_PER_STEP == 0:
                yield
        return counts[0], counts[1]

    def _problems_of(self, member: Member, now: float) -> Iterator[tuple[ClientProblem, int]]:
        if (obstacle := member.tags.get(UNREPORTED_TAG)) in _OBSTACLES:
            yield ClientProblem(code=obstacle), self._unreported_since.get(member.name, 0)
        if self.last_writes.is_overdue(member.name):
            yield ClientProblem(code=UNSYNCED_NODE), 0
        if (stored := self._reports.get(member.name)) is not None and now < stored.until:
            yield from stored.problems


def _is_known(problem: ClientProblem) -> bool:
    return problem.name in SHARED_SETTINGS if problem.code in OF_SETTINGS else is_known_problem(problem)


def _is_living_client(member: Member) -> bool:
    return member.status is MemberStatus.ALIVE and member.tags.get("role") == "node"
