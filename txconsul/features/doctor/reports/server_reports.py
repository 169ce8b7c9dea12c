"""Requests the reports of the other servers, each from the server itself, so that no leader is needed."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import after, error_message, within
from txconsul.api.methods.operator import status
from txconsul.errors import RemoteError, ServerUnreachable, TxconsulError, drop_frames
from txconsul.features.doctor.reports.certificates import mesh_certificates
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.doctor import AgentReport, CertificateLife, SilentServer
from txconsul.records.query import QueryOptions
from txconsul.records.raft.status import CPUShortage, LoadRequest
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts

#: Seconds for a server's report. It tries connections of its own meanwhile.
REPORT_SECONDS = 3.5
#: The same for a server that gossip has marked as failed.
FAILED_REPORT_SECONDS = 1.0
#: Seconds without a report after which a server is also asked what needs no token.
_PARTIAL_AFTER_SECONDS = 0.5


class ServerReports:
    """Requests the doctor's reports from the other servers, for one examination."""

    def __init__(
        self, routing: Routing, clock: IReactorTime, servers: Sequence[ServerParts], token: str | None
    ) -> None:
        """
        Prepare the requests of one examination.

        @param servers: all servers of the datacenter.
        @param token: the caller's token; None to ask only for the facts that need no token.
        """
        self._routing = routing
        self._clock = clock
        self._replicas = {server.address for server in servers if server.read_replica}
        self._token = token or ""
        self._has_token = token is not None

    def request(self, server: ServerParts) -> Deferred[AgentReport | SilentServer]:
        """
        Ask a server for its report, and return the report, or a C{SilentServer} that says why the server gave none.
        """
        alive = server.status is MemberStatus.ALIVE
        seconds = REPORT_SECONDS if alive else FAILED_REPORT_SECONDS

        def silent(reason: Failure) -> SilentServer:
            error = error_message(reason, server.address)
            return SilentServer(node=server.short_name, address=server.address, alive=alive, error=error)

        if self._has_token and server.has_extensions:
            reporting = Deferred.fromCoroutine(self._full_report(server, seconds))
        else:
            reporting = within(seconds, self._clock, Deferred.fromCoroutine(self._partial_report(server)))
        result: Deferred[AgentReport | SilentServer] = reporting.addErrback(silent)
        return self._with_shortage(server, result) if alive and server.has_extensions else result

    def _with_shortage(
        self, server: ServerParts, reporting: Deferred[AgentReport | SilentServer]
    ) -> Deferred[AgentReport | SilentServer]:
        """While a server's report is late, ask it whether it lacks CPU time, which takes less work than a report."""
        shortages: list[CPUShortage] = []

        def add(report: AgentReport | SilentServer) -> AgentReport | SilentServer:
            polling.cancel()
            return replace(report, shortage=shortages[0]) if shortages and report.error else report

        async def ask() -> None:
            while not shortages:  # the server needs some time for its measurement
                await deferLater(self._clock, _PARTIAL_AFTER_SECONDS)
                reply = await self._routing.forwarder.ask(server, status.load.name, LoadRequest())
                if reply.shortage:
                    shortages.append(reply.shortage)

        polling = Deferred.fromCoroutine(ask()).addErrback(drop_frames)
        return reporting.addCallback(add)

    async def _full_report(self, server: ServerParts, seconds: float) -> AgentReport:
        """
        Return a server's full report. A server that has had no leader since its start cannot check the token, and so
        does not report. It still counts for the quorum, so its partial report is used then.
        """
        request = DCSpecificRequest(datacenter=server.datacenter)
        full: Deferred[AgentReport] = self._routing.forwarder.ask(server, "Operator.AgentReport", request, self._token)
        later = after(_PARTIAL_AFTER_SECONDS, self._clock, lambda: Deferred.fromCoroutine(self._partial_report(server)))
        partial_report: Deferred[AgentReport | None] = within(seconds, self._clock, later).addErrback(lambda _: None)
        try:
            return await within(seconds, self._clock, full)
        except TxconsulError as error:
            report = None if isinstance(error, ServerUnreachable) else await partial_report
            if report is None:
                raise
            return replace(report, error=error_message(Failure(error), server.address))
        finally:
            partial_report.cancel()

    async def _partial_report(self, server: ServerParts) -> AgentReport:
        """Return a report with the facts that Consul's own servers tell, too."""
        forwarder, request = self._routing.forwarder, DCSpecificRequest(datacenter=server.datacenter)
        leader = await forwarder.ask(server, "Status.Leader", request)
        voters = [address for address in await self._routing.peers(server) if address not in self._replicas]
        certificates: list[CertificateLife] = []
        if leader == server.address and not server.has_extensions:
            with suppress(RemoteError):  # the service mesh is not enabled
                request = replace(request, options=QueryOptions(allow_stale=True))
                response = await forwarder.ask(server, "ConnectCA.Roots", request, self._token)
                certificates += mesh_certificates(response.value.roots)
        return AgentReport(
            node=server.short_name,
            address=server.address,
            leader=leader,
            voters=tuple(voters),
            certificates=tuple(certificates),
            partial=True,
        )
