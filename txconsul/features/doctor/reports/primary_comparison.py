"""Finds out which primary datacenter the servers of the WAN pool have, for the log and for the doctor."""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.pools.pools import Pools
from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import within
from txconsul.connect.ca.certificate_parsing import root_record
from txconsul.errors import TxconsulError
from txconsul.features.doctor.rules.primaries import NO_COMMON_PRIMARY, compare_primaries
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.doctor import PrimaryChoice
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, server_of
from txconsul.swim.messages import MemberState
from txconsul.system.scheduling.timers import PeriodicService, cancel, in_background
from txconsul.system.throttled_log import ThrottledLog

#: Seconds between two comparisons.
COMPARE_SECONDS = 5.0
#: Seconds between two questions to a datacenter that does not announce its primary.
ASK_SECONDS = 60.0
#: Seconds after which a warning is repeated.
REPEAT_SECONDS = 3600.0


class _PrimaryReply(NamedTuple):
    """
    What a datacenter said about its primary.

    @ivar primary: empty if it did not respond, or the response does not show that.
    @ivar confirmed: it said the same twice. A new leader of a secondary looks like a primary's for a moment.
    """

    primary: str = ""
    confirmed: bool = False
    ask_at: float = -inf


class PrimaryComparison(PeriodicService):
    """
    Warns if the servers of the WAN pool disagree about which datacenter is the primary.

    Servers of Consul do not announce their primary datacenter in gossip. If a datacenter has only such servers, it is
    asked with RPC methods that need no token.
    """

    jobs = NoJob("it only logs; the doctor compares the primaries itself")

    def __init__(self, pools: Pools, routing: Routing, clock: IReactorTime) -> None:
        """Prepare to compare the servers' primary datacenters every L{COMPARE_SECONDS}."""
        super().__init__(clock, COMPARE_SECONDS, "Comparing the primary datacenters has stopped", now=False)
        self._pools = pools
        self._routing = routing
        self._clock = clock
        self._throttled = ThrottledLog(clock, "txconsul.agent")
        self._replies: dict[str, _PrimaryReply] = {}
        self._asking: dict[str, Deferred[None]] = {}
        self._logged_cause, self._repeat_at = "", inf

    def stopService(self) -> object:
        """
        Stop checking that all servers agree on the primary datacenter, and cancel any running calls to other
        datacenters.
        """
        for asking in self._asking.values():
            cancel(asking)
        return super().stopService()

    def choices(self) -> tuple[PrimaryChoice, ...]:
        """
        Return the result of L{all_choices} if the living servers of the WAN pool disagree about which datacenter is the
        primary. Otherwise return an empty tuple.
        """
        choices = self.all_choices()
        return choices if len({choice.primary for choice in choices}) > 1 else ()

    def all_choices(self) -> tuple[PrimaryChoice, ...]:
        """
        Return the living servers of the WAN pool, grouped by their own datacenter and by the datacenter that they name
        as the primary. A server is left out if its primary is not known.
        """
        groups: dict[tuple[str, str], list[ServerParts]] = {}
        for server in self._living_servers():
            reply = self._replies.get(server.datacenter, _PrimaryReply())
            if primary := server.primary_datacenter or (reply.primary if reply.confirmed else ""):
                groups.setdefault((server.datacenter, primary), []).append(server)
        return tuple(
            PrimaryChoice(
                datacenter=datacenter,
                primary=primary,
                servers=tuple(sorted(server.short_name for server in servers)),
                explicit=any(server.names_primary for server in servers),
                has_acls=any(server.has_acls for server in servers),
            )
            for (datacenter, primary), servers in sorted(groups.items())
        )

    def _living_servers(self) -> list[ServerParts]:
        """
        Return the living servers of the WAN pool that gossip does not suspect. After a promotion, the servers of a lost
        primary can be suspected for minutes.
        """
        wan = self._pools.wan
        if wan is None or wan.node is None:
            return []
        suspected = {member.name for member in wan.node.swim.members if member.state is MemberState.SUSPECT}
        servers = (server_of(member) for member in wan.node.members if member.name not in suspected)
        return [server for server in servers if server is not None and server.status is MemberStatus.ALIVE]

    def _act(self) -> None:
        self._ask_datacenters()
        finding, now = compare_primaries(self.choices()), self._clock.seconds()
        if finding is None:
            self._logged_cause = ""
        elif finding.cause != self._logged_cause or now >= self._repeat_at:
            text = "{cause} {action}"
            if self._throttled.warn(finding.cause, text, cause=finding.cause, action=finding.action):
                self._logged_cause = finding.cause
                self._repeat_at = inf if finding.problem == NO_COMMON_PRIMARY else now + REPEAT_SECONDS

    def _ask_datacenters(self) -> None:
        servers = self._living_servers()
        announcing = {server.datacenter for server in servers if server.primary_datacenter}
        servers_to_ask = {server.datacenter: server for server in servers if server.datacenter not in announcing}
        self._replies = {name: self._replies.get(name, _PrimaryReply()) for name in servers_to_ask}
        self._asking = {name: asking for name, asking in self._asking.items() if name in servers_to_ask}
        for name, server in servers_to_ask.items():
            if self._replies[name].ask_at <= self._clock.seconds():
                log_format = "Cannot ask datacenter={name} for its primary"
                self._asking[name] = in_background(self._ask(server), self._log, log_format, name=name)

    async def _ask(self, server: ServerParts) -> None:
        try:
            primary = await within(COMPARE_SECONDS - 1, self._clock, Deferred.fromCoroutine(self._primary_of(server)))
        except TxconsulError:
            primary = ""
        confirmed = primary == self._replies.get(server.datacenter, _PrimaryReply()).primary
        ask_at = self._clock.seconds() + (ASK_SECONDS if confirmed else 0.0)
        self._replies[server.datacenter] = _PrimaryReply(primary, confirmed, ask_at)

    async def _primary_of(self, server: ServerParts) -> str:
        """
        Ask a server for its primary datacenter. With ACLs, each secondary names the source of its replication. Without
        ACLs, only a primary signs with the key of a root.
        """
        ask, request = self._routing.forwarder.ask, DCSpecificRequest(datacenter=server.datacenter)
        if server.has_acls:
            status = await ask(server, "ACL.ReplicationStatus", request)
            return str(status.source_datacenter if status.enabled else server.datacenter)
        for root in (await ask(server, "ConnectCA.Roots", request)).value.roots or ():
            if root.active and root.signing_key_id == root_record(root.root_cert, "", "").signing_key_id:
                return server.datacenter
        return ""
