"""Responds to requests for a diagnosis, within about 5 s in any outage."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, DeferredList, succeed
from twisted.python.failure import Failure

from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import is_waiting_replica
from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import (
    HEAD_START_SECONDS,
    AllFailed,
    error_message,
    first_result,
    raise_own_class,
    within,
)
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.api.methods.operator.cluster import diagnose_datacenter, dismiss_server
from txconsul.api.methods.operator.datacenter_links import replication_of_jobs
from txconsul.door.authorizer import ALLOW_ALL, Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.forwarding.to_other_datacenter import name_local_token
from txconsul.door.method_registry import as_server
from txconsul.errors import (
    InvalidRequest,
    NoPathToDatacenter,
    PermissionDenied,
    TxconsulError,
    Unavailable,
    is_unknown_method,
)
from txconsul.features.doctor.reports.datacenter_turns import DatacenterTurns
from txconsul.features.doctor.reports.ignored_settings import IgnoredSettings
from txconsul.features.doctor.reports.member_history import known_server
from txconsul.features.doctor.reports.old_agents import OldAgents
from txconsul.features.doctor.reports.own_obstacle import obstacle_in
from txconsul.features.doctor.reports.reporter import Reporter, servers_in
from txconsul.features.doctor.reports.sections.connections import ConnectionSection
from txconsul.features.doctor.reports.sections.members import MemberSection
from txconsul.features.doctor.reports.sections.work import WorkSection
from txconsul.features.doctor.reports.server_reports import REPORT_SECONDS, ServerReports
from txconsul.features.doctor.reports.start_times import StartTimes
from txconsul.features.doctor.reports.token_check import permissions_of
from txconsul.features.doctor.rules.agents import CLOCK_MAX
from txconsul.features.doctor.rules.diagnosis import (
    diagnose,
    diagnose_removed,
    diagnose_unreachable,
    diagnose_without_token,
)
from txconsul.features.doctor.rules.jobs import as_retrying
from txconsul.features.doctor.rules.transports import MISSING_TRANSPORT
from txconsul.net.shared_results import SharedResults
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.client_problems import ReportProblemsReply, ReportProblemsRequest
from txconsul.records.operator.datacenter_links import NOT_COPYING, ReplicationState
from txconsul.records.operator.doctor import (
    UNCHECKED_TOKEN,
    AgentReport,
    Diagnosis,
    DiagnosisRequest,
    DismissServerRequest,
    Examination,
    SilentServer,
)
from txconsul.records.operator.probes import CommittedEntry
from txconsul.records.secrets import same_secret
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, without_extensions

#: Requests with the same token get the same diagnosis for so many seconds.
SHARED_SECONDS = 2.0
#: Seconds for a call to which a server responds at once.
CALL_SECONDS = 1.5
#: Seconds for the diagnosis of another datacenter. A client agent waits a little longer than its servers.
REMOTE_SECONDS = 5.5

#: For so many seconds, a diagnosis counts as a sign of trouble.
_ASKED_SECONDS = 30

_OLDER = "Consul cannot examine another datacenter: ask an agent of {} itself"


class _LimitedDiagnosis(Unavailable):
    """A server could not check the token, or reach the datacenter. Another one may."""

    def __init__(self, diagnosis: Diagnosis) -> None:
        super().__init__("the diagnosis is limited")
        self.diagnosis = diagnosis


class Examiner:
    """
    Responds to the doctor's requests at one agent: it collects the reports of this agent and of the servers, and makes
    a diagnosis. It implements L{txconsul.door.agent_context.AgentExaminer}.
    """

    def __init__(
        self,
        reporter: Reporter,
        connections: ConnectionSection,
        members: MemberSection,
        work: WorkSection,
        pools: Pools,
        routing: Routing,
        context: DoorContext,
        wall_ns: Callable[[], int],
        tokens: AgentTokens,
    ) -> None:
        """Keep the parts of the agent that a diagnosis needs. Nothing is examined before a request."""
        self._tokens = tokens
        self._reporter = reporter
        self._connections, self._members, self._work = connections, members, work
        self._pools = pools
        self._routing = routing
        self._context = context
        self._clock = context.clock
        self._datacenter = context.status.datacenter
        self._wall_ns = wall_ns
        self._ignored_settings = IgnoredSettings(context)
        self._old_agents = OldAgents(pools, self._datacenter)
        self._start_times = StartTimes()
        self._asked_at = -inf
        self._turns = DatacenterTurns()
        self._diagnoses: SharedResults[Diagnosis] = SharedResults(
            self._clock, lambda _: SHARED_SECONDS, REPORT_SECONDS + SHARED_SECONDS
        )

    def report(self, authorizer: Authorizer) -> Deferred[AgentReport]:
        """Return this agent's report for the doctor, with only the names that the caller's token may read."""
        self._asked_at = self._clock.seconds()
        return Deferred.fromCoroutine(self._reporter.report(authorizer))

    def signs(self) -> list[tuple[str, ...]]:
        """
        Return the signs of trouble that this server sees, each as a tuple such as C{("no leader",)}.

        If a sign lasts, the server runs the doctor by itself and records the findings for C{/v1/txconsul/timeline}.
        """
        # A recent request for a diagnosis counts as a sign, because some faults show no other sign.
        return self._reporter.signs_of_trouble() + ([("asked",)] if self._was_asked() else [])

    def _was_asked(self) -> bool:
        return self._clock.seconds() - self._asked_at < _ASKED_SECONDS

    async def examine_alone(self) -> Diagnosis:
        """
        Return a diagnosis of this datacenter that this server makes by itself, without a user's request or token.

        The diagnosis uses everything that this server knows. Other servers contribute only facts that need no ACL
        permission. Other datacenters take turns, unless a user has just asked for a diagnosis.
        """
        probes, work, skipped = self._connections.probes, self._work, frozenset[str]()
        if not self._was_asked():
            failing = probes.failing() | {one.datacenter for one in self._routing.router.suspected.values()}
            skipped = self._turns.next_skipped(self._routing.other_datacenters(), failing)
            if work.replication().state == NOT_COPYING:  # the primary may be the cause
                skipped -= {work.primary}
        diagnosis = await self._examine(None, ALLOW_ALL, skipped)
        return replace(diagnosis, findings=self._turns.complete(diagnosis.findings, skipped))

    async def diagnose(self, datacenter: str, token: str) -> Diagnosis:
        """
        Examine a datacenter, and return the doctor's diagnosis of its problems.

        If no server can check the token, the diagnosis has only a few basic facts, and is marked as limited. If this
        agent was removed from a secured cluster, the diagnosis says only that.

        @param datacenter: the datacenter's name; empty for this agent's own datacenter.
        @param token: the caller's ACL token, which needs C{operator:read}.
        """
        if not self._work.is_removed:
            diagnosis = await self._diagnose(datacenter, token)
        # An idle agent learns of its removal by the calls of this diagnosis.
        return diagnose_removed(self._datacenter, self._wall_ns()) if self._work.is_removed else diagnosis

    async def _diagnose(self, datacenter: str, token: str) -> Diagnosis:
        if datacenter not in ("", self._datacenter):
            return await self._diagnose_remote(datacenter, token)
        authorizer = await permissions_of(token, self._context, self._server_calls)
        is_own = same_secret(self._tokens.agent, token) or same_secret(self._tokens.recovery, token)
        if authorizer is None or (is_own and not authorizer.may("read", "operator")):
            limited_diagnosis = await self._diagnoses.get(
                is_own, lambda: Deferred.fromCoroutine(self._diagnose_without_token(is_own))
            )
            problems = [one.problem for one in limited_diagnosis.findings if one.problem != MISSING_TRANSPORT]
            if authorizer is None or problems[0] != UNCHECKED_TOKEN:
                return limited_diagnosis
        authorizer.require("read", "operator")
        cache_key, self._asked_at = (token, authorizer.decision), self._clock.seconds()
        return await self._diagnoses.get(cache_key, lambda: Deferred.fromCoroutine(self._examine(token, authorizer)))

    def take_report(self, request: ReportProblemsRequest, token: str) -> ReportProblemsReply:
        """Store a client agent's report of its problems at this server, and return the reply with the server's time."""
        assert self._members.clients is not None, "only servers have the method"
        return self._members.clients.take(request, token)

    def probe_commit(self) -> Deferred[CommittedEntry]:
        """Return a Deferred that fires when this server, which must be the leader, has committed a Raft entry."""
        return self._connections.probes.commit()

    def on_coordinate(self, node: str) -> None:
        """
        Record that this server has just accepted a network coordinate from the agent C{node}. The doctor takes this as
        evidence that the agent's writes reach the servers.
        """
        if self._members.clients is not None:
            self._members.clients.last_writes.add(node)

    async def replication(self) -> ReplicationState:
        """Return whether this datacenter replicates from the primary datacenter. Only the leader knows the answer."""
        state, primary = self._work.replication(), self._work.primary
        if state.state == NOT_COPYING and await self._connections.probes.reaches(primary):
            return replication_of_jobs(as_retrying(self._work.jobs(), primary, {primary}), primary)
        return state

    def dismiss(self, node: str, *, wan: bool = False) -> str:
        """
        Make this agent's doctor stop reporting the node C{node} as missing. Other agents are not told.

        @param wan: the node is a member of the WAN pool. This server stops waiting for it, if only an earlier run has
            known it.
        @return: the node's ID if it is a failed server, or its name if it is another missing agent or a member of the
            pool. An empty string if this agent does not know the node.
        """
        if (pool := self._pools.wan if wan else self._pools.lan) is None:
            return ""
        missed = (node if pool.forget_earlier_member(node) else "") if wan else self._members.dismiss(node)
        # The caller does not list a member that has failed before the caller's start.
        return missed or ("" if pool.core.members.get(node) is None else node)

    async def dismiss_everywhere(self, node: str, token: str, *, wan: bool = False) -> bool:
        """
        Make the doctor stop reporting the node C{node} as missing, both at this agent and at all living txconsul
        servers.

        Gossip does not do that: a server that has restarted since the node's failure does not list it.

        @param wan: see L{dismiss}.
        @return: whether any of them has missed the node, or lists it.
        """
        if wan and self._pools.wan is None:  # this agent cannot tell that pool
            return False
        request = DismissServerRequest(datacenter=self._datacenter, node=node, wan=wan)
        alive = [server for server in self._other_servers() if server.status is MemberStatus.ALIVE]
        servers = [server for server in alive if server.has_extensions and server.name != node]
        return any([self.dismiss(node, wan=wan), *await self._ask_each(servers, dismiss_server.name, request, token)])

    # ---- calls ----

    def _other_servers(self) -> list[ServerParts]:
        """Return the other servers of this datacenter. Failed servers may respond again, and come last."""
        return _alive_first([server for server in self._reporter.servers() if server.name != self._context.own_name])

    def _ask(self, server: ServerParts, method: str, request: Record, token: str) -> Deferred[Any]:
        return self._routing.forwarder.ask(server, method, request, token).addErrback(raise_own_class)

    def _server_calls(self, method: str, request: Record, token: str) -> list[Callable[[], Deferred[Any]]]:
        return [partial(self._ask, server, method, request, token) for server in self._other_servers()]

    async def _ask_each(self, servers: Sequence[ServerParts], method: str, request: Record, token: str) -> list[str]:
        """The replies of the servers that respond."""
        calls = [within(CALL_SECONDS, self._clock, self._ask(server, method, request, token)) for server in servers]
        return [reply for succeeded, reply in await DeferredList(calls, consumeErrors=True) if succeeded]

    # ---- this datacenter ----

    async def _examine(
        self, token: str | None, authorizer: Authorizer, skipped: frozenset[str] = frozenset()
    ) -> Diagnosis:
        """Collect the reports of this agent and of all servers, and evaluate them."""
        servers, members = _without_replaced(self._reporter.servers()), list(self._pools.lan.core.members)
        clock_offsets, asked_at = {self._context.own_name: 0}, self._wall_ns()

        def compare_clock(report: AgentReport | SilentServer) -> AgentReport | SilentServer:
            if isinstance(report, AgentReport) and not report.partial:
                now = self._wall_ns()
                if not asked_at <= report.time < now - CLOCK_MAX // 2:  # otherwise a slow link may have delayed it
                    clock_offsets[report.node] = report.time - now
            return report

        reports = ServerReports(self._routing, self._clock, servers, token)
        other_servers = [server for server in servers if server.name != self._context.own_name]
        requests = [reports.request(server).addCallback(compare_clock) for server in other_servers]
        searched_members = () if token is None else members
        searching = Deferred.fromCoroutine(self._ignored_settings.ignoring_agents(token or "", searched_members))
        pending_ignoring = within(REPORT_SECONDS, self._clock, searching).addErrback(_to_message)
        own_report = await self._reporter.report(authorizer, skipped)
        responses = [response for _, response in await DeferredList(requests)]
        ignoring_result = await pending_ignoring
        own_report = replace(own_report, links=self._connections.links.results())  # more may be known by now
        examination = Examination(
            reports=(own_report, *[response for response in responses if isinstance(response, AgentReport)]),
            silent=tuple([self._connections.ports.explain(one) for one in responses if isinstance(one, SilentServer)]),
            clocks=dict(sorted(clock_offsets.items())),
            waiting_replicas=tuple(sorted(member.name for member in members if is_waiting_replica(member))),
            older_servers=tuple(without_extensions(servers)),
            old_agents=self._old_agents.releases(authorizer),
            ignoring_agents={} if isinstance(ignoring_result, str) else ignoring_result,
            ignoring_error=ignoring_result if isinstance(ignoring_result, str) else "",
            servers=tuple([known_server(server) for server in servers]),
            alive_servers=tuple([server.name for server in servers if server.status is MemberStatus.ALIVE]),
            primary=self._work.primary,
        )
        diagnosis = diagnose(examination, self._datacenter)
        return diagnosis if token is None else self._start_times.add_to(diagnosis, self._clock.seconds())

    async def _diagnose_without_token(self, is_own: bool) -> Diagnosis:
        """
        Return the limited diagnosis for a caller whose token cannot be checked.

        @param is_own: the caller has this agent's own token or its recovery token, and may know its faults.
        """
        reporting = Deferred.fromCoroutine(self._reporter.report_alone() if is_own else self._reporter.report_key())
        server = as_server(self._context)
        pending_links = self._connections.links.measure() if server is None else succeed(None)
        calls = self._server_calls("Status.Leader", DCSpecificRequest(datacenter=self._datacenter), "")
        replies = await DeferredList([within(CALL_SECONDS, self._clock, call()) for call in calls], consumeErrors=True)
        leaders, own = [reply for succeeded, reply in replies if succeeded], await reporting
        if is_own and not leaders and not own.obstacle:
            errors = [self._routing.refusal(server.address) for server in self._other_servers()]
            own = replace(own, obstacle=obstacle_in(errors + [error_message(reason) for _, reason in replies]))
        if server is not None:
            leaders.append(server.consensus.leader_address)
        if not leaders:
            await pending_links
            own = replace(own, links=self._connections.links.results())
        own = self._reporter.with_public_facts(own)
        diagnosis = diagnose_without_token(leaders, self._datacenter, self._wall_ns(), own)
        return self._start_times.add_to(diagnosis, self._clock.seconds())

    # ---- other datacenters ----

    async def _diagnose_remote(self, datacenter: str, token: str) -> Diagnosis:
        """Ask another datacenter's servers to check the token and make a diagnosis. A client agent asks its servers."""
        own, is_local = as_server(self._context), False
        if own is None:
            servers, seconds = self._other_servers(), REMOTE_SECONDS + 2 * HEAD_START_SECONDS
        else:
            servers, seconds = self._servers_of(datacenter), REMOTE_SECONDS
            if token and not own.status.caught_up:  # it is not known whether the token may leave this datacenter
                return diagnose_unreachable(datacenter, self._wall_ns())
            if (stored_token := own.store.tables.acl.tokens.rows.get(token)) is not None and stored_token.local:
                token, is_local = "", True  # as for other requests: a local token is valid only in this datacenter
        request = DiagnosisRequest(datacenter=datacenter)

        def ask(server: ServerParts) -> Deferred[Diagnosis]:
            return self._ask(server, diagnose_datacenter.name, request, token).addCallback(_refuse_limited)

        attempts = [partial(ask, server) for server in servers if server.has_extensions]
        if servers and not attempts:
            raise InvalidRequest(_OLDER.format(datacenter))
        try:
            return await first_result(attempts, seconds, self._clock, HEAD_START_SECONDS)
        except AllFailed as failure:
            return self._explain_remote_failure(datacenter, failure.errors)
        except PermissionDenied as error:
            raise name_local_token(error, self._datacenter) if is_local else error from None

    def _servers_of(self, datacenter: str) -> list[ServerParts]:
        """
        Return the servers of another datacenter, the living servers first.

        @raise NoPathToDatacenter: none is known.
        """
        wan = self._pools.wan
        servers = [] if wan is None or wan.node is None else servers_in(wan.node.members, datacenter)
        if not servers:
            raise NoPathToDatacenter()
        return _alive_first(servers)

    def _explain_remote_failure(self, datacenter: str, errors: Sequence[BaseException]) -> Diagnosis:
        for error in errors:
            if isinstance(error, _LimitedDiagnosis):
                return error.diagnosis
        for error in errors:
            if is_unknown_method(error):
                raise InvalidRequest(_OLDER.format(datacenter))
            if isinstance(error, NoPathToDatacenter | InvalidRequest):
                raise error
        return diagnose_unreachable(datacenter, self._wall_ns())


def _without_replaced(servers: Sequence[ServerParts]) -> list[ServerParts]:
    """
    Leave out each failed server whose address a living server has. A client agent remembers failed servers for days.
    """
    taken = {server.address for server in servers if server.status is MemberStatus.ALIVE}
    return [server for server in servers if server.status is MemberStatus.ALIVE or server.address not in taken]


def _alive_first(servers: Sequence[ServerParts]) -> list[ServerParts]:
    return sorted(servers, key=lambda server: server.status is not MemberStatus.ALIVE)


def _to_message(reason: Failure) -> str:
    reason.trap(TxconsulError)
    return error_message(reason)


def _refuse_limited(diagnosis: Diagnosis) -> Diagnosis:
    if diagnosis.limited:
        raise _LimitedDiagnosis(diagnosis)
    return diagnosis
