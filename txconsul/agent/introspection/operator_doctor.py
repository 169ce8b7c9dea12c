"""
Collects the data that C{txconsul operator doctor} evaluates: the state of this agent, its connections to the
servers, and the reports of the servers themselves.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice, starmap
from typing import TYPE_CHECKING, TypeVar

from cryptography.x509 import Certificate
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.error import ConnectionDone
from twisted.internet.protocol import Factory, Protocol
from twisted.python.failure import Failure

from txconsul.agent.configuration.agent_configuration import Configuration
from txconsul.agent.introspection.host_info import DiskUsage
from txconsul.agent.introspection.ignored_settings import ignoring_agents
from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import is_waiting_replica
from txconsul.agent.requests.routing import Routing
from txconsul.door.door_context import DoorContext
from txconsul.errors import NO_SPACE, RemoteError, TxconsulError, Unreachable
from txconsul.interfaces import INetwork
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.net.dial_errors import dial_error
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CARoot
from txconsul.records.operator.doctor import (
    MESH_ROOT,
    AgentReport,
    CertificateLife,
    ClosedPort,
    Examination,
    SilentServer,
)
from txconsul.records.raft.log import Suffrage
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.serf.messages import Status
from txconsul.serf.server_members import ServerParts, server_of, without_replica_support
from txconsul.swim.messages import State

if TYPE_CHECKING:
    from txconsul.door.server_context import Consensus

T = TypeVar("T")

#: Seconds for a connection to a port.
CONNECT_SECONDS = 3.0
#: Seconds for a server's report. It tries connections of its own meanwhile.
REPORT_SECONDS = 2 * CONNECT_SECONDS
#: Older syncs of the Raft log are ignored: they say nothing about the disk's current speed.
_SYNC_AGE_SECONDS = 600.0
#: Servers of this release of txconsul report. The gossip of Consul's own servers, and of older ones, names no release.
_REPORTS_SINCE = (0, 1, 0)
#: The most refused registrations in a report.
_REFUSED_MAX = 100

#: Certificates with their purposes.
Certificates = Callable[[], Iterator[tuple[str, Certificate]]]


class _Probe(Protocol):
    """Closes a connection as soon as it is made."""

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.loseConnection()


class Examiner:
    """Reports of this agent, and of all servers of its datacenter."""

    def __init__(
        self,
        configuration: Configuration,
        network: INetwork,
        dialer: Dialer,
        pools: Pools,
        routing: Routing,
        context: DoorContext,
        wall_ns: Callable[[], int],
        *,
        consensus: Consensus | None,
        certificates: Certificates,
        refused: Mapping[str, str],
        syncs: Callable[[float], Sequence[float]],
        disk_usage: DiskUsage,
        unencrypted_wan: Callable[[], tuple[str, ...]],
    ) -> None:
        """
        @param network: that of LAN gossip.
        @param consensus: None in a client agent.
        @param certificates: those of this agent that nothing renews by itself.
        @param refused, unencrypted_wan: see L{AgentReport}.
        @param syncs: for a maximum age in seconds, returns the durations of the Raft log's recent syncs.
        """
        self._configuration = configuration
        self._network = network
        self._dialer = dialer
        self._pools = pools
        self._routing = routing
        self._context = context
        self._consensus = consensus
        self._wall_ns = wall_ns
        self._certificates = certificates
        self._refused = refused
        self._syncs = syncs
        self._disk_usage = disk_usage
        self._unencrypted_wan = unencrypted_wan

    # ---- this agent ----

    def report(self) -> Deferred[AgentReport]:
        """Try the ports of all servers, then describe this agent."""
        return Deferred.fromCoroutine(self._report())

    async def _report(self) -> AgentReport:
        closed = await self._closed_ports()
        space = await self._disk_usage.measure()
        consensus, configuration = self._consensus, self._configuration
        group = () if consensus is None else consensus.configuration.servers
        syncs = self._syncs(_SYNC_AGE_SECONDS)
        own = next((server for server in self._servers() if server.name == configuration.node_name), None)
        return AgentReport(
            node=configuration.node_name,
            address=own.address if own is not None else "",
            time=self._wall_ns(),
            leader="" if consensus is None else consensus.leader_address,
            voters=tuple([server.address for server in group if server.suffrage == Suffrage.VOTER]),
            syncs=len(syncs),
            sync_time=int(sorted(syncs)[len(syncs) // 2] * SECOND) if syncs else 0,
            disk_full=consensus is not None and consensus.obstacle == NO_SPACE,
            disk_free=space["free"] if space else 0,
            disk_total=space["total"] if space else 0,
            certificates=(*starmap(_lifetime, self._certificates()), *self._mesh_root_lifetime()),
            closed=tuple(closed),
            unanswered=self._silent_members(),
            refused=dict(islice(self._refused.items(), _REFUSED_MAX)),
            lan_transport=configuration.transports.choice("lan").name,
            unencrypted_wan=self._unencrypted_wan(),
            read_replica=configuration.read_replica,
        )

    def _mesh_root_lifetime(self) -> list[CertificateLife]:
        """The root certificate of the service mesh, which only the leader reports."""
        server = self._context.as_server
        if server is None or not server.status.is_leader:
            return []
        return _active_root(server.store.tables.ca_roots.rows.values())

    def _silent_members(self) -> dict[str, int]:
        """Return the number of unanswered direct pings of each member that is alive."""
        pool = self._pools.lan.core.swim
        silent = {}
        for name, pings in pool.unanswered.items():
            member = pool.members.get(name)
            if member is not None and member.state is State.ALIVE:
                silent[name] = pings
        return silent

    async def _closed_ports(self) -> list[ClosedPort]:
        attempts = []
        for server in self._servers():
            if server.name == self._configuration.node_name or server.status is not Status.ALIVE:
                continue
            peer = Peer(server.short_name, server.address, server.datacenter)
            host = server.host.replace(":", "\\:")
            gossip = f"[{server.host}]" if ":" in server.host else server.host
            factory = Factory.forProtocol(_Probe)
            factory.noisy = False
            attempts += [
                self._probe_port(
                    server, server.address, "server RPC", self._dialer.dial(peer, FirstByte.RPC, _Probe())
                ),
                self._probe_port(
                    server,
                    f"{gossip}:{server.lan_join_port}",
                    "gossip",
                    self._network.connect(f"tcp:host={host}:port={server.lan_join_port}", factory),
                ),
            ]
        return [port for _, port in await DeferredList(attempts) if port is not None]

    def _probe_port(
        self, server: ServerParts, address: str, purpose: str, connecting: Deferred[T]
    ) -> Deferred[ClosedPort | None]:
        """Wait for a connection attempt. The result is None if the port is open."""

        def failed(reason: Failure) -> ClosedPort | None:
            if reason.check(ConnectionDone):
                return None
            return ClosedPort(
                node=server.short_name, address=address, purpose=purpose, error=_error_message(reason, address)
            )

        connecting.addTimeout(CONNECT_SECONDS, self._network.clock, _timeout_error(CONNECT_SECONDS))
        return connecting.addCallbacks(lambda _: None, failed)

    def _servers(self) -> list[ServerParts]:
        """The servers of this datacenter that have not left."""
        servers = [server_of(member) for member in self._pools.lan.core.members if member.status is not Status.LEFT]
        return [
            server for server in servers if server is not None and server.datacenter == self._configuration.datacenter
        ]

    # ---- all servers ----

    def examine(self, token: str) -> Deferred[Examination]:
        """
        Collect the reports of this agent and of all servers.

        @param token: for the requests to them.
        """
        return Deferred.fromCoroutine(self._examine(token))

    async def _examine(self, token: str) -> Examination:
        others = sorted(self._servers(), key=lambda server: server.name)
        others = [server for server in others if server.name != self._configuration.node_name]
        clocks: dict[str, int] = {self._configuration.node_name: 0}
        requests = [self._request_report(server, token, clocks) for server in others]
        ignoring = self._ignoring_agents(token)
        own = await self.report()
        responses = [response for _, response in await DeferredList(requests)]
        return Examination(
            reports=(own, *[response for response in responses if isinstance(response, AgentReport)]),
            silent=tuple([response for response in responses if isinstance(response, SilentServer)]),
            clocks=clocks,
            waiting_replicas=tuple(
                sorted(member.name for member in self._pools.lan.core.members if is_waiting_replica(member))
            ),
            older_servers=tuple(without_replica_support(self._servers())),
            ignoring_agents=await ignoring,
        )

    def _ignoring_agents(self, token: str) -> Deferred[dict[str, tuple[str, ...]]]:
        """There are none if no server responds, which other findings report."""

        def unknown(reason: Failure) -> dict[str, tuple[str, ...]]:
            reason.trap(TxconsulError)
            return {}

        members = self._pools.lan.core.members
        search = ignoring_agents(self._context.ask, self._configuration.datacenter, token, members)
        searching = Deferred.fromCoroutine(search)
        searching.addTimeout(REPORT_SECONDS, self._network.clock, _timeout_error(REPORT_SECONDS))
        return searching.addErrback(unknown)

    def _request_report(
        self, server: ServerParts, token: str, clocks: dict[str, int]
    ) -> Deferred[AgentReport | SilentServer]:
        """Request a server's report, and add its clock offset in nanoseconds to C{clocks}."""
        clock, forwarder = self._network.clock, self._routing.forwarder
        request = DCSpecificRequest(datacenter=server.datacenter)

        def record_clock_offset(report: AgentReport) -> AgentReport:
            clocks[report.node] = report.time - self._wall_ns()
            return report

        def failed(reason: Failure) -> SilentServer:
            alive = server.status is Status.ALIVE
            error = _error_message(reason, server.address)
            return SilentServer(node=server.short_name, address=server.address, alive=alive, error=error)

        if server.release < _REPORTS_SINCE:
            reporting = Deferred.fromCoroutine(self._request_partial_report(server, token))
        else:
            reporting = forwarder.ask(server, "Operator.AgentReport", request, token).addCallback(record_clock_offset)
        return reporting.addTimeout(REPORT_SECONDS, clock, _timeout_error(REPORT_SECONDS)).addErrback(failed)

    async def _request_partial_report(self, server: ServerParts, token: str) -> AgentReport:
        """Build a partial report of one of Consul's own servers, which have no C{Operator.AgentReport}."""
        forwarder, request = self._routing.forwarder, DCSpecificRequest(datacenter=server.datacenter)
        leader = await forwarder.ask(server, "Status.Leader", request)
        replicas = {other.address for other in self._servers() if other.read_replica}
        voters = [address for address in await self._routing.peers(server) if address not in replicas]
        certificates = []
        if leader == server.address:
            with suppress(RemoteError):  # the service mesh is not enabled
                response = await forwarder.ask(server, "ConnectCA.Roots", request, token)
                certificates = _active_root(response.value.roots)
        return AgentReport(
            node=server.short_name,
            address=server.address,
            leader=leader,
            voters=tuple(voters),
            certificates=tuple(certificates),
            partial=True,
        )


def _active_root(roots: Iterable[CARoot]) -> list[CertificateLife]:
    """The root certificate of the service mesh that signs; empty if there is none."""
    return [
        CertificateLife(
            name=MESH_ROOT, begins=unpack_time(root.not_before) // SECOND, ends=unpack_time(root.not_after) // SECOND
        )
        for root in roots
        if root.active
    ]


def _lifetime(name: str, certificate: Certificate) -> CertificateLife:
    return CertificateLife(
        name=name,
        begins=int(certificate.not_valid_before_utc.timestamp()),
        ends=int(certificate.not_valid_after_utc.timestamp()),
    )


def _timeout_error(seconds: float) -> Callable[[object, float], Failure]:
    """For C{Deferred.addTimeout}: the error says how long the other side was silent."""

    def to_failure(_: object, __: float) -> Failure:
        return Failure(Unreachable(f"no answer within {seconds:g} s"))

    return to_failure


def _error_message(reason: Failure, address: str) -> str:
    text = dial_error(reason, f"tcp {address}") or reason.getErrorMessage()
    return text.rpartition(f"dial tcp {address}: ")[2].removeprefix("failed to get conn: ")
