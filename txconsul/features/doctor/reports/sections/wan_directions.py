"""What the doctor's report says about the two directions of the link to each other datacenter."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from math import inf

from msgspec.structs import replace
from twisted.internet.defer import Deferred, gatherResults
from twisted.python.failure import Failure

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.pools.pools import Pools
from txconsul.agent.timed_calls import error_message, within
from txconsul.api.methods.operator import status
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.basics.steps import Steps
from txconsul.errors import NoPathToDatacenter, TxconsulError
from txconsul.features.doctor.reports.reporter import ReportRequest, ReportSection
from txconsul.gossip.pool import GossipPool
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import public_text
from txconsul.net.remote_address import host_of
from txconsul.net.shared_results import SharedResults
from txconsul.net.tls.names import has_name
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.doctor import AgentReport
from txconsul.records.operator.wan_connections import WANDirections
from txconsul.rpc.frames import FrameConnection
from txconsul.rpc.server_port_protocols import ServerPort, ServerPortConnection
from txconsul.rpc.yamux.connection import Multiplex
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent, MembersChanged
from txconsul.serf.server_members import ServerParts, closed_datacenters, server_of
from txconsul.system.scheduling.time_slices import TimeSlicer

#: Seconds for a call that the other datacenter sends back to this one.
RETURN_SECONDS = 2.5
#: Seconds after a server has joined the WAN pool in which the others may not have noticed that yet.
SETTLING_SECONDS = 15.0
#: Seconds for which a server that has restarted may know no way to this datacenter.
REJOINING_SECONDS = 30.0
#: An older result says nothing about how long that has lasted, since the server may have restarted in between.
_SERIES_SECONDS = 35.0
#: Seconds for a server to respond itself. Only a server that is much faster than L{RETURN_SECONDS} shows a fault.
_PING_SECONDS = 1.0
_SHARED_SECONDS = 1.5


class WANDirectionSection(ReportSection):
    """
    Asks one server of each other datacenter for this datacenter's leader. That server must forward the request back
    here, as Consul's servers do too. A datacenter that only dials out is not asked, and asks none.
    """

    def __init__(self, datacenter: str, pools: Pools, forwarder: Forwarder, port: ServerPort, tls: InternalTLS) -> None:
        """Keep what the calls need, and begin to note when servers join the WAN pool."""
        self._datacenter = datacenter
        self._pools = pools
        self._forwarder = forwarder
        self._port = port
        self._tls = tls
        self._clock = pools.lan.clock
        self._joined_at: dict[str, float] = {}
        #: When each datacenter has first and last responded that it knows no way to this one.
        self._without_path: dict[str, tuple[float, float]] = {}
        self._rounds: SharedResults[tuple[WANDirections, ...]] = SharedResults(
            self._clock, lambda _: _SHARED_SECONDS, 2 * RETURN_SECONDS
        )
        pools.listen(self._on_event)

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if pool is self._pools.wan and isinstance(event, MemberEvent | MembersChanged) and event.kind is EventKind.JOIN:
            now = self._clock.seconds()
            members = (event.member,) if isinstance(event, MemberEvent) else event.members
            self._joined_at = {name: time for name, time in self._joined_at.items() if time > now - SETTLING_SECONDS}
            self._joined_at |= {member.tags.get("dc", ""): now for member in members}

    async def examine(self, request: ReportRequest) -> AgentReport:
        """Try both directions of the link to each datacenter that is not skipped."""
        skipped = request.skipped
        directions = await self._rounds.get(skipped, lambda: Deferred.fromCoroutine(self._try_all(skipped)))
        return AgentReport(wan_directions=directions)

    async def _try_all(self, skipped: frozenset[str]) -> tuple[WANDirections, ...]:
        wan = self._pools.wan
        members = [] if wan is None or wan.node is None else [*wan.node.members.servers()]
        servers = [one for one in map(server_of, members) if one is not None and one.status is not MemberStatus.LEFT]
        closed = closed_datacenters(members)
        if self._datacenter in closed:
            return ()
        living_last = sorted(servers, key=lambda server: server.status is MemberStatus.ALIVE)
        chosen = {server.datacenter: server for server in living_last}
        names = sorted(chosen.keys() - closed - skipped - {self._datacenter})
        results = await gatherResults([Deferred.fromCoroutine(self._try(chosen[name])) for name in names])
        failed = [result.datacenter for result in results if result.error]
        silences = await TimeSlicer(self._clock).run(self._silences(failed, servers)) if failed else {}
        results = [result for result in results if not self._is_settling(result)]
        return tuple([replace(result, silence=silences.get(result.datacenter)) for result in results])

    def _is_settling(self, result: WANDirections) -> bool:
        """Return whether a server that responds may only not have heard of this datacenter's servers yet."""
        name, now = result.datacenter, self._clock.seconds()
        first, last = self._without_path.pop(name, (now, now))
        if NoPathToDatacenter.text in result.error:
            first = first if now - last <= _SERIES_SECONDS else now
            self._without_path[name] = first, now
            return now < first + REJOINING_SECONDS
        joined_at = max(self._joined_at.get(one, -inf) for one in (name, self._datacenter))
        return result.is_reached and now < joined_at + SETTLING_SECONDS

    async def _try(self, server: ServerParts) -> WANDirections:
        ask, clock = self._forwarder.ask, self._clock
        pinging = within(_PING_SECONDS, clock, ask(server, status.ping.name, DCSpecificRequest()))
        is_reached: Deferred[bool] = pinging.addCallbacks(lambda _: True, lambda _: False)
        request = DCSpecificRequest(datacenter=self._datacenter)
        try:
            await within(RETURN_SECONDS, clock, ask(server, status.leader.name, request))
        except TxconsulError as error:
            text = public_text(error_message(Failure(error)))
            return WANDirections(datacenter=server.datacenter, is_reached=await is_reached, error=text)
        return WANDirections(datacenter=server.datacenter, is_reached=True)

    def _silences(self, datacenters: Sequence[str], servers: Iterable[ServerParts]) -> Steps[dict[str, int]]:
        """Return for each of these datacenters how long ago data last arrived on a connection that it has opened."""
        at_host: dict[str, set[str]] = {}
        for server in servers:
            at_host.setdefault(server.host, set()).add(server.datacenter)
        received_at: dict[str, float] = {}
        for connection in [*self._port.connections]:
            if isinstance(calls := connection.inner, FrameConnection | Multiplex) and calls.received_at > -inf:
                if name := self._sender(connection, datacenters, at_host):
                    received_at[name] = max(calls.received_at, received_at.get(name, -inf))
                yield
        return {name: int((self._clock.seconds() - time) * SECOND) for name, time in received_at.items()}

    def _sender(
        self, connection: ServerPortConnection, datacenters: Sequence[str], at_host: Mapping[str, set[str]]
    ) -> str:
        """Return which of these datacenters has opened a connection, by its certificate or else by its address."""
        if self._tls.verify_server_hostname and (certificate := connection.certificate) is not None:
            return next((name for name in datacenters if has_name(certificate, self._tls.server_name(name))), "")
        owners = at_host.get(host_of(connection.transport.getPeer()))
        return next((name for name in datacenters if owners == {name}), "")
