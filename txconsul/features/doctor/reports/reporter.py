"""Puts this agent's report for the doctor together from the sections that the parts of the agent supply."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import asdict, replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.pools.pools import Pools
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.authorizer import Authorizer
from txconsul.records.operator.client_problems import WRONG_GOSSIP_KEY
from txconsul.records.operator.doctor import AgentReport
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, server_of

#: The most refused registrations, failed clients and silent members in a report.
ROWS_MAX = 100
#: A sign of trouble, such as C{("no leader",)} or C{("server", "s2")}.
Sign = tuple[str, ...]


class ReportRequest(NamedTuple):
    """
    What the sections know about one report.

    @ivar authorizer: a section names only what this may read; C{operator:read} is enough for the names of servers.
    @ivar skipped: the datacenters that are not called.
    @ivar node: this agent's name, and C{servers} those of its datacenter.
    """

    authorizer: Authorizer
    skipped: frozenset[str]
    node: str
    servers: Sequence[ServerParts]
    started_at: float


class ReportSection:
    """
    Supplies what one part of the agent tells the doctor. A subclass overrides the methods that concern it.

    They return a report with only their own fields set. Several sections may add to a field that is a tuple.
    """

    async def examine(self, request: ReportRequest) -> AgentReport:
        """Return the fields that take time to find. All sections do this at once."""
        return AgentReport()

    async def settle(self, request: ReportRequest) -> None:
        """Wait for a measurement that has run during L{examine}."""

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the fields that can be read without waiting. This comes last, so that they are fresh."""
        return AgentReport()

    async def without_servers(self) -> AgentReport:
        """Return the fields of L{Reporter.report_alone}."""
        return AgentReport()

    def public(self) -> AgentReport:
        """Return the fields that any caller may see."""
        return AgentReport()

    def signs(self) -> list[Sign]:
        """Return the signs of trouble that a server sees without asking other agents. A healthy one has none."""
        return []


def present_signs(states: Mapping[str, object]) -> list[Sign]:
    """Return a sign for each name whose value is true."""
    return [(name,) for name, is_present in states.items() if is_present]


class Reporter:
    """Makes this agent's reports for the doctor."""

    def __init__(
        self,
        configuration: AgentConfiguration,
        pools: Pools,
        clock: IReactorTime,
        wall_ns: Callable[[], int],
        sections: Sequence[ReportSection],
    ) -> None:
        """Keep the sections, which are asked in this order."""
        self._configuration = configuration
        self._pools = pools
        self._clock = clock
        self._wall_ns = wall_ns
        self._sections = sections

    def servers(self) -> list[ServerParts]:
        """Return the servers of this datacenter that have not left, sorted by name."""
        return servers_in(self._pools.lan.core.members, self._configuration.datacenter)

    async def report(self, authorizer: Authorizer, skipped: frozenset[str] = frozenset()) -> AgentReport:
        """Return this agent's full report. See L{ReportRequest} for the arguments."""
        configuration, sections = self._configuration, self._sections
        request = ReportRequest(authorizer, skipped, configuration.node_name, self.servers(), self._clock.seconds())
        examinations = [Deferred.fromCoroutine(section.examine(request)) for section in sections]
        found = [await examination for examination in examinations]
        for section in sections:
            await section.settle(request)
        report = AgentReport(
            node=request.node,
            address=next((server.address for server in request.servers if server.name == request.node), ""),
            time=self._wall_ns(),
            lan_transport=configuration.transports.choice("lan").name,
            read_replica=configuration.read_replica,
        )
        return self.with_public_facts(_extended(report, [*(section.state(request) for section in sections), *found]))

    async def report_alone(self) -> AgentReport:
        """
        Return a short report about this agent for the doctor, without the help of any server. Use this when the agent
        cannot reach the servers.

        The report has the agent's warnings and the validity periods of its certificates. It also says whether the agent
        has a wrong gossip key or advertises a wrong address.
        """
        found = [await section.without_servers() for section in self._sections]
        return _extended(AgentReport(node=self._configuration.node_name, time=self._wall_ns()), found)

    async def report_key(self) -> AgentReport:
        """
        Return a report for any caller, which says only whether an agent with C{auto_config} has a wrong gossip key.
        Operators do not know the token of such an agent, so they cannot get L{report_alone}.
        """
        if self._configuration.auto_config.enabled and (await self.report_alone()).obstacle == WRONG_GOSSIP_KEY:
            return AgentReport(node="this node", time=self._wall_ns(), obstacle=WRONG_GOSSIP_KEY)
        return AgentReport()

    def with_public_facts(self, report: AgentReport) -> AgentReport:
        """Return a copy of C{report}, with the facts about this agent added that any caller may see."""
        report = replace(report, is_secured=self._configuration.is_secured)
        return _extended(report, [section.public() for section in self._sections])

    def signs_of_trouble(self) -> list[Sign]:
        """
        Return the signs of trouble of all sections of this server.

        If a sign lasts, the server runs the doctor by itself and records the findings for C{/v1/txconsul/timeline}.
        """
        if self._pools.lan.node is None:  # it is still starting
            return []
        return [sign for section in self._sections for sign in section.signs()]


def _extended(report: AgentReport, parts: Iterable[AgentReport]) -> AgentReport:
    """Return a report with the fields that the parts have set. Tuples are joined; other values are replaced."""
    values, defaults = asdict(report), asdict(AgentReport())
    for part in parts:
        for name, new in asdict(part).items():
            if new != defaults[name]:
                values[name] = values[name] + new if type(values[name]) is tuple else new
    return AgentReport(**values)


def servers_in(members: Iterable[Member], datacenter: str) -> list[ServerParts]:
    """
    Return the servers of a datacenter among the members of a gossip pool, sorted by name. Servers that have left are
    not included, nor are the former names of living ones.
    """
    parsed = [server_of(member) for member in members if member.status is not MemberStatus.LEFT]
    servers = [server for server in parsed if server is not None and server.datacenter == datacenter]
    living_ids = {server.id for server in servers if server.id and server.status is MemberStatus.ALIVE}
    return sorted(
        [server for server in servers if server.status is not MemberStatus.FAILED or server.id not in living_ids],
        key=lambda server: server.name,
    )
