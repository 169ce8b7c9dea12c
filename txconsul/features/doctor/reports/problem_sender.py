"""
Reports the problems of a client agent to the servers, for as long as they last.

A healthy agent sends one empty report after its start, after its clock was set, and four times a day, since only the
reply shows a wrong clock. The reply also has the server's default for intentions, so an agent whose proxies allow by
default sends an empty report with its first proxy, and repeats it now and then.

If reports fail, the agent says why in a gossip tag. Only a member itself can set its tags, so a caller without
permission cannot make a healthy agent look like that.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from typing import NamedTuple

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.agent.pools.pools import Pools
from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import raise_own_class, within
from txconsul.api.methods.operator.cluster import report_problems
from txconsul.errors import (
    CallLost,
    CallTimedOut,
    PermissionDenied,
    ServerUnreachable,
    TxconsulError,
    Unavailable,
    drop_frames,
    is_tls_error,
)
from txconsul.features.doctor.reports.own_problems import OwnProblems
from txconsul.features.doctor.reports.policy_comparison import PolicyComparison
from txconsul.features.doctor.rules.agents import CLOCK_MAX
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import NoJob
from txconsul.records.operator.client_problems import (
    ACLS_OFF,
    CLOCK_SKEW,
    PROBLEMS_MAX,
    REFUSED_CERTIFICATE,
    REFUSED_TOKEN,
    UNREACHABLE_SERVERS,
    UNREPORTED_TAG,
    ClientProblem,
    ReportProblemsReply,
    ReportProblemsRequest,
)
from txconsul.rpc.router import RoutableServer
from txconsul.system.scheduling.timers import cancel, in_background

#: Seconds between two looks at the agent's state, and between two measurements of its disk.
CHECK_SECONDS, DISK_SECONDS = 3.0, 15.0
#: The least seconds until a report is repeated, and the most repeated reports a second if all members have a problem.
REPEAT_SECONDS, REPEAT_RATE = 15.0, 100.0
#: The seconds after which a healthy agent compares the clocks again. Without NTP, they drift by seconds a day.
DRIFT_SECONDS = 6 * 3600.0
#: A report that only asks for the default for intentions is repeated so many times more slowly than one of problems.
POLICY_FACTOR = 4
#: Seconds for a server's reply.
REPLY_SECONDS = 3.0
#: A failed report is tried again after this share of that time, unless servers keep refusing it.
RETRY_SHARE = 1 / 3
#: The clocks are compared again if the time of day has moved by so many nanoseconds against the reactor's clock.
_JUMP = SECOND // 2


def repeat_seconds(members: int) -> float:
    """
    Return how many seconds a client agent waits before it reports its problems to the servers again.

    >>> repeat_seconds(10), repeat_seconds(5000)
    (15.0, 50.0)

    @param members: the number of members in the gossip pool.
    """
    return max(REPEAT_SECONDS, members / REPEAT_RATE)


def obstacle_of(errors: Sequence[BaseException]) -> str:
    """
    Return the doctor's code for why this agent's calls to all servers have failed: a refused token, a refused
    certificate or unreachable servers.

    Return an empty string if the errors show none of these causes, as when a server responds with an error of its own.

    @param errors: the error from each server.
    """
    if any(isinstance(error, PermissionDenied) for error in errors):
        return REFUSED_TOKEN
    if not errors or not all(isinstance(error, ServerUnreachable | CallLost | CallTimedOut) for error in errors):
        return ""
    return REFUSED_CERTIFICATE if any(is_tls_error(error) for error in errors) else UNREACHABLE_SERVERS


class _Report(NamedTuple):
    """
    What a report was made of. Another one is sent if any of it changes.

    @ivar kinds: the code and name of each problem.
    @ivar failed_at: see L{OwnProblems.find}.
    @ivar servers: the names of those that take reports; empty without a problem. Otherwise all healthy agents
        would report at once when a server fails.
    @ivar needs_policy: the agent compares its default for intentions with that of the servers.
    """

    kinds: frozenset[tuple[str, str]]
    failed_at: int
    servers: frozenset[str]
    needs_policy: bool


class ProblemSender(Service):
    """
    Reports a client agent's problems to the servers.

    The sender has no timer. It looks at the agent when a gossip probe ends, so that an idle agent does not wake for it.
    """

    jobs = NoJob("its failures are in a gossip tag, which the doctor reports")
    _log = Logger("txconsul.agent")

    def __init__(
        self,
        own: OwnProblems,
        policies: PolicyComparison,
        pools: Pools,
        routing: Routing,
        token: Callable[[], str],
        wall_ns: Callable[[], int],
    ) -> None:
        """
        Arrange to look for problems whenever a probe of LAN gossip ends.

        @param token: returns the agent's own token.
        """
        self._own = own
        self._policies = policies
        self._pools = pools
        self._routing = routing
        self._token = token
        self._wall_ns = wall_ns
        self._clock = pools.lan.clock
        self._checked_at = self._measured_at = -inf
        self._first_seen: dict[tuple[str, str], float] = {}
        #: The last report that a server has taken, and when the next one is due even if it is the same.
        self._sent: _Report | None = None
        self._due_at = inf
        self._sending: Deferred[None] | None = None
        #: Why the last report has failed, and with which token; None if it has not.
        self._obstacle: str | None = None
        self._failed_token = ""
        #: Nanoseconds by which this clock is ahead of the servers' clocks, and the clock's offset at that comparison.
        self._ahead = self._offset = 0
        pools.lan.on_probed = self._check

    def stopService(self) -> None:
        """Stop reporting. The servers drop the last report when gossip shows that the agent is gone."""
        super().stopService()
        cancel(self._sending)

    def _check(self) -> None:
        now = self._clock.seconds()
        if not self.running or now < self._checked_at + CHECK_SECONDS or self._pools.lan.core.is_leaving:
            return
        self._checked_at = now
        servers = self._servers()
        if not servers:
            self._sent = self._obstacle = None
            self._pools.set_lan_tag(UNREPORTED_TAG, "")
        elif self._sending is None or self._sending.called:
            if now >= self._measured_at + DISK_SECONDS:
                self._measured_at = now
                self._own.disk_usage.refresh()
            self._policies.refresh()
            problems, report = self._find(servers)
            if self._is_due(report):
                self._sending = in_background(self._report(problems, report, servers), self._log, "Cannot report")

    def _servers(self) -> list[RoutableServer]:
        """The living servers that take reports. The first is the one to which the agent has a connection."""
        return [server for server in self._routing.router.locals() if server.has_extensions]

    def _find(self, servers: Sequence[RoutableServer]) -> tuple[list[ClientProblem], _Report]:
        """Return the present problems with their ages, and what decides whether they need a new report."""
        problems, failed_at = self._own.find(self._ahead / SECOND)
        if abs(self._ahead) > CLOCK_MAX:
            problems.insert(0, ClientProblem(code=CLOCK_SKEW, figure=self._ahead * 1000 // SECOND))
        now, first_seen = self._clock.seconds(), self._first_seen
        by_kind = {(problem.code, problem.name): problem for problem in problems[:PROBLEMS_MAX]}
        self._first_seen = {kind: first_seen.get(kind, now - problem.age) for kind, problem in by_kind.items()}
        aged_problems = [replace(problem, age=int(now - self._first_seen[kind])) for kind, problem in by_kind.items()]
        server_names = frozenset(server.name for server in servers if aged_problems)
        return aged_problems, _Report(frozenset(by_kind), failed_at, server_names, self._policies.is_needed)

    def _is_due(self, report: _Report) -> bool:
        if self._clock.seconds() >= self._due_at:
            return True
        if self._obstacle is not None:
            return self._token() != self._failed_token
        last_report = self._sent
        if last_report is None or abs(self._present_offset() - self._offset) > _JUMP:
            return True
        return report != (last_report if report.failed_at else last_report._replace(failed_at=0))

    def _present_offset(self) -> int:
        return self._wall_ns() - round(self._clock.seconds() * SECOND)

    async def _report(self, problems: list[ClientProblem], report: _Report, servers: Sequence[RoutableServer]) -> None:
        """Send a report. If its reply starts or ends a warning, send that at once, since probes may be far apart."""
        codes = self._own.warnings.codes
        await self._send(problems, report, servers)
        if self.running and self._obstacle is None and self._own.warnings.codes != codes:
            await self._send(*self._find(servers), servers)

    async def _send(self, problems: list[ClientProblem], report: _Report, servers: Sequence[RoutableServer]) -> None:
        """
        Send a report to one server, which passes it on. If that fails or the clocks differ, try the next server: this
        agent's clock counts as wrong only if it differs from the clock of each server.
        """
        router, token, offset = self._routing.router, self._token(), self._present_offset()
        request = ReportProblemsRequest(
            datacenter=router.datacenter, node=self._pools.lan.core.name, problems=tuple(problems)
        )
        errors: list[BaseException] = []
        clock_differences: list[int] = []
        policy = ""
        for server in servers:
            try:
                clock_difference, server_policy = await self._send_to(server, request, token)
                clock_differences.append(clock_difference)
                policy = policy or server_policy
            except TxconsulError as error:
                drop_frames(error)
                refusal = self._routing.refusal(server.address)
                errors.append(ServerUnreachable(refusal) if refusal and isinstance(error, Unavailable) else error)
            if not self.running:
                return
            if clock_differences and abs(clock_differences[-1]) <= CLOCK_MAX:
                break
        if not clock_differences:
            self._on_failure(obstacle_of(errors), token)
            return
        self._ahead, self._offset = min(clock_differences, key=abs), offset
        self._sent, self._obstacle = report, None
        healthy_seconds = POLICY_FACTOR * self._repeat_seconds() if report.needs_policy else DRIFT_SECONDS
        self._due_at = self._clock.seconds() + (self._repeat_seconds() if problems else healthy_seconds)
        self._pools.set_lan_tag(UNREPORTED_TAG, "")
        self._policies.compare(policy)

    async def _send_to(self, server: RoutableServer, request: ReportProblemsRequest, token: str) -> tuple[int, str]:
        """
        Send a report to a server, and compare the clocks.

        @return: the nanoseconds by which this clock is at least ahead of the server's (negative for behind), and
            the server's default for intentions.
        """
        before = self._wall_ns()
        call = self._routing.forwarder.ask(server, report_problems.name, request, token).addErrback(raise_own_class)
        reply: ReportProblemsReply = await within(REPLY_SECONDS, self._clock, call)
        return max(before - reply.time, 0) or min(self._wall_ns() - reply.time, 0), reply.intention_policy

    def _on_failure(self, obstacle: str, token: str) -> None:
        """Schedule the next report after a failure. At the second failure with the same reason, set the gossip tag."""
        is_confirmed = obstacle in ("", self._obstacle)
        is_refused = obstacle in (REFUSED_TOKEN, REFUSED_CERTIFICATE)
        self._obstacle, self._failed_token = obstacle, token
        self._due_at = self._clock.seconds() + self._repeat_seconds() * (
            1 if is_refused and is_confirmed else RETRY_SHARE
        )
        if is_confirmed:
            lacks_acls = obstacle == REFUSED_TOKEN and ACLS_OFF in self._own.warnings.codes
            self._pools.set_lan_tag(UNREPORTED_TAG, ACLS_OFF if lacks_acls else obstacle)

    def _repeat_seconds(self) -> float:
        return repeat_seconds(len(self._pools.lan.core.members))
