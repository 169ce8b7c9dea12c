"""What the doctor's report says about the other members of the LAN pool."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from txconsul.agent.pools.pools import Pools
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.authorizer import ALLOW_ALL, Authorizer
from txconsul.features.doctor.reports.copies import CopyAnnouncer
from txconsul.features.doctor.reports.member_history import MemberHistory
from txconsul.features.doctor.reports.missing_agents import lost_servers, unseen_agents
from txconsul.features.doctor.reports.own_obstacle import find_obstacle
from txconsul.features.doctor.reports.reporter import ROWS_MAX, ReportRequest, ReportSection, Sign, present_signs
from txconsul.features.doctor.rules.links import PINGS_MIN
from txconsul.gossip.protocol import host_of
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.language.host_port import join_address
from txconsul.records.operator.client_problems import SECOND_FOUNDER, ProblemGroup
from txconsul.records.operator.doctor import AgentReport, FailedClient
from txconsul.serf.messages import MemberStatus
from txconsul.swim.messages import MemberState

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.features.doctor.reports.client_reports import ClientReports

#: The seconds to wait after each repeated ping.
_PING_SECONDS = (0.3, 0.6, 0.6)
#: What stands for a name that the token may not read.
_HIDDEN_NAME = "(hidden)"


@dataclass
class MemberSection(ReportSection):
    """
    Lists the members that are silent, failed, missing or in trouble, and finds why this agent's gossip fails.

    @ivar clients: in a server, the reports of client agents.
    """

    configuration: AgentConfiguration
    server: ServerContext | None
    pools: Pools
    history: MemberHistory
    clients: ClientReports | None
    wall_ns: Callable[[], int]

    def __post_init__(self) -> None:
        self._announcer = CopyAnnouncer(self.pools.lan)
        self.pools.listen(self.history.on_event)

    async def examine(self, request: ReportRequest) -> AgentReport:
        """Ping silent members again, and return the missing agents, the clients' problems and the obstacle."""
        authorizer, clients, missed = request.authorizer, self.clients, self._missed_servers()
        pings = Deferred.fromCoroutine(self._ping_again())
        obstacle = Deferred.fromCoroutine(self._find_obstacle())
        members = None if clients is None else Deferred.fromCoroutine(clients.summarize(authorizer, missed))
        unseen = await self._unseen(authorizer)
        await pings
        return AgentReport(unseen=unseen, obstacle=await obstacle, members=None if members is None else await members)

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the members that are silent, failed or not admitted."""
        authorizer, failed = request.authorizer, self.history.failed_clients
        unanswered = self._silent_members(authorizer, {server.name for server in request.servers})
        return AgentReport(
            unanswered=unanswered,
            unanswered_since=self._unanswered_since(unanswered),
            failed_clients=tuple(
                FailedClient(node=node, failed_at=failed[node], address=self._address_of(node))
                for node in islice(failed, ROWS_MAX)
                if authorizer.may("read", "node", node)
            ),
            failed_client_count=len(failed),
            lost_servers=lost_servers(self.history, self.server),
            unadmitted=tuple(islice(self._unadmitted(authorizer), ROWS_MAX)),
        )

    async def without_servers(self) -> AgentReport:
        """Return why this agent's gossip fails."""
        return AgentReport(obstacle=await self._find_obstacle())

    def signs(self) -> list[Sign]:
        """Return a sign for each member that is failed, missing or in trouble, and for unanswered pings."""
        return [
            *present_signs({"pings": self.pools.lan.core.swim.unanswered}),
            *[("client", node) for node in islice(reversed(self.history.failed_clients), ROWS_MAX)],
            *[("server", node) for node in self._missed_servers()],
            *[("unseen", node) for node in islice(self._unseen_names(), ROWS_MAX)],
            *[("report", node) for node in (self.clients.troubled(ROWS_MAX) if self.clients else ())],
        ]

    def dismiss(self, node: str) -> str:
        """
        Make this agent's doctor stop reporting the node C{node} as missing.

        @return: the node's ID if it is a failed server, or its name if it is another missing agent. An empty string if
            the node was not missing.
        """
        server, id = self.server, self.history.dismiss(node)
        if server is None or not server.status.is_leader or not server.unseen.since(node):
            return id
        server.unseen.dismiss(node)
        return id or node

    async def _find_obstacle(self) -> str:
        """Return the code of L{find_obstacle}. The only member of a secured cluster cannot have outdated keys."""
        obstacle, server = await find_obstacle(self.pools), self.server
        leads_alone = server is not None and server.status.is_leader and len(self.pools.lan.core.members) == 1
        return SECOND_FOUNDER if obstacle and leads_alone and self.configuration.is_secured else obstacle

    def _address_of(self, node: str) -> str:
        member = self.pools.lan.core.members.get(node)
        return "" if member is None else join_address(host_of(member.addr), member.port)

    def _missed_servers(self) -> list[str]:
        return [lost.node for lost in lost_servers(self.history, self.server) if not lost.dismissed]

    def _unseen_names(self) -> Iterable[str]:
        server = self.server
        return filter(server.unseen.since, server.unseen.candidates()) if server and server.status.is_leader else ()

    async def _unseen(self, authorizer: Authorizer) -> tuple[ProblemGroup, ...]:
        server = self.server
        if server is None or not any(self._unseen_names()):
            return ()
        return await server.slices.run(unseen_agents(server, authorizer, self.wall_ns() / SECOND))

    def _unadmitted(self, authorizer: Authorizer) -> Iterator[str]:
        server = self.server
        if server is None or server.secure is None or not server.status.is_leader:
            return
        for member in self.pools.lan.core.members:
            is_other = member.status is MemberStatus.ALIVE and member.name != self.configuration.node_name
            if is_other and not server.is_admitted(member) and authorizer.may("read", "node", member.name):
                yield member.name

    async def _ping_again(self) -> None:
        """Ping the members that would be reported, so that a repair shows at once, and a slow link does not count."""
        pool = self.pools.lan
        for seconds in _PING_SECONDS:
            silent = self._silent_members(ALLOW_ALL, set())
            if not (names := [name for name, pings in silent.items() if pings >= PINGS_MIN]):
                return
            pool.do(lambda node, now: node.ping_again(names, now))
            await deferLater(pool.clock, seconds)

    def _unanswered_since(self, names: Iterable[str]) -> dict[str, bytes]:
        """The times of day of the first unanswered pings."""
        pool = self.pools.lan
        since = pool.core.swim.unanswered_since
        ages = {name: pool.do(lambda _, now: now) - since[name] for name in names if name in since}
        return {name: pack_time(round(self.wall_ns() / SECOND - age) * SECOND) for name, age in ages.items()}

    def _silent_members(self, authorizer: Authorizer, servers: set[str]) -> dict[str, int]:
        """Return the number of unanswered direct pings of each living member, with unreadable names hidden."""
        pool = self.pools.lan.core.swim
        unanswered_by_name: dict[str, int] = {}
        for name, pings in islice(pool.unanswered.items(), ROWS_MAX):
            member = pool.members.get(name)
            if member is not None and member.state is MemberState.ALIVE:
                shown_name = name if name in servers or authorizer.may("read", "node", name) else _HIDDEN_NAME
                unanswered_by_name[shown_name] = max(pings, unanswered_by_name.get(shown_name, 0))
        return unanswered_by_name
