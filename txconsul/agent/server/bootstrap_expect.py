"""
C{bootstrap_expect}: servers form a Raft group together.

Each server waits until the expected number is in the gossip pool, asks whether any of them has a group already, and
then writes the same first configuration as the others. A server that still reads its data is waited for.

Source: Consul's documentation of C{bootstrap_expect}.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import NamedTuple

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.routing.routing import Routing
from txconsul.api.methods.operator import status
from txconsul.basics.backoff import Backoff
from txconsul.errors import TxconsulError
from txconsul.gossip.pool import GossipPool
from txconsul.metrics.jobs import NoJob
from txconsul.raft.runner import Consensus
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.raft.log import Configuration, Server
from txconsul.remedies.first_start import join_or_found, stop_waiting_for
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, group_of
from txconsul.system.scheduling.timers import cancel, in_background
from txconsul.system.throttled_log import ThrottledLog

#: Attempts to ask a server before it counts as one without a group, and the pauses.
ATTEMPTS = 6
RETRY = Backoff(1.0, 32.0)
#: Seconds before the bootstrap is repeated, if a full disk has refused the first entry.
FULL_DISK_SECONDS = 10.0
#: Seconds before L{MissingBootstrap} logs: without C{retry_join}, with it, and again.
CHECK_SECONDS, JOIN_SECONDS, REMIND_SECONDS = 0.5, 10.0, 60.0


class Verdict(NamedTuple):
    """
    @ivar servers: the members of the new group; empty while the group cannot be formed yet.
    @ivar problem: why it cannot be formed; empty if nothing is wrong.
    """

    servers: tuple[ServerParts, ...] = ()
    problem: str = ""


def check_servers(expect: int, datacenter: str, servers: Iterable[ServerParts]) -> Verdict:
    """Decide whether the servers in the pool can form a Raft group. Its leader adds read replicas later."""
    local_servers = [
        server
        for server in servers
        if server.datacenter == datacenter and server.status is not MemberStatus.LEFT and not server.read_replica
    ]
    for server in local_servers:
        if server.expect and server.expect != expect:
            problem = f"{server.short_name} expects {server.expect} servers (bootstrap_expect), and this one {expect}"
            return Verdict(tuple(local_servers), problem)
        if server.bootstrap:
            return Verdict(
                tuple(local_servers), f"{server.short_name} is in bootstrap mode: it starts a group of its own"
            )
    if len(local_servers) < expect:
        return Verdict()
    return Verdict(tuple(local_servers))


async def ask_for_group(routing: Routing, pool: GossipPool, server: ServerParts) -> bool | None:
    """
    Return whether a server belongs to a Raft group. None means that it may: it still reads its data, or it does not
    respond but has the ID of a group in its tags.

    @raise TxconsulError: it does not respond, and has no such ID.
    """
    if server.is_consul:  # Consul's servers join the pool only after reading, but their log may be empty
        return bool(await routing.peers(server))
    try:
        stats = await routing.forwarder.ask(server, status.raft_stats.name, DCSpecificRequest())
    except TxconsulError:
        if (member := pool.core.members.get(server.name)) is not None and group_of(member):
            return None
        raise
    return None if stats.is_starting else bool(stats.last_index)


class BootstrapExpect(Service):
    """Tries to form a group until this server belongs to one."""

    jobs = NoJob("until it succeeds there is no leader, which the doctor reports")
    _log = Logger("txconsul.agent")

    def __init__(
        self,
        expect: int,
        datacenter: str,
        servers: Callable[[], Iterable[ServerParts]],
        has_group: Callable[[ServerParts], Awaitable[bool | None]],
        consensus: Consensus,
        clock: IReactorTime,
    ) -> None:
        """
        @param servers: returns the servers that gossip knows.
        @param has_group: see L{ask_for_group}.
        """
        self._expect = expect
        self._datacenter = datacenter
        self._servers = servers
        self._has_group = has_group
        self._consensus = consensus
        self._clock = clock
        self._bootstrapping: Deferred[None] | None = None
        self._next_attempt: IDelayedCall | None = None
        #: The IDs of the servers that may have a group, until they respond that they have none.
        self._uncertain: set[str] = set()
        self._warnings = ThrottledLog(clock, "txconsul.agent")
        self._logged_problem = ""
        self._is_done = False

    def stopService(self) -> None:
        """Stop trying."""
        super().stopService()
        cancel(self._bootstrapping)
        cancel(self._next_attempt)

    def try_bootstrap(self) -> None:
        """Form the Raft group if enough servers are known. Call this after each change in the gossip pool."""
        if self._is_done or self._bootstrapping is not None or not self.running or not self._consensus.is_blank:
            return
        verdict = check_servers(self._expect, self._datacenter, self._servers())
        if verdict.servers and not (verdict.problem and verdict.problem == self._logged_problem):
            self._logged_problem = verdict.problem
            self._bootstrapping = in_background(self._bootstrap(*verdict), self._log, "The servers cannot be asked")
            self._bootstrapping.addBoth(self._on_attempt_done)

    def _on_attempt_done(self, _: object) -> None:
        self._bootstrapping = None

    async def _bootstrap(self, servers: tuple[ServerParts, ...], problem: str) -> None:
        for server in servers:
            has_group = await self._ask(server)
            if has_group is None:
                self._wait_for(server)
                return
            if has_group:
                self._log.info("{server} belongs to a group already, which will take this one in", server=server.name)
                self._is_done = True
                return
        if not self._consensus.is_blank:  # another server was faster
            return
        if problem:
            self._log.error("Cannot bootstrap the cluster: {problem}", problem=problem)
            return
        addresses = ", ".join(server.address for server in servers)
        self._log.info("All expected servers are here, bootstrapping the cluster: {addresses}", addresses=addresses)
        self._try_again_in(FULL_DISK_SECONDS)
        self._consensus.bootstrap(
            Configuration(servers=tuple(Server(id=server.id, address=server.address) for server in servers))
        )

    async def _ask(self, server: ServerParts) -> bool | None:
        """
        Return whether a server has a Raft group; None if that is not known yet. A server that responds to no attempt
        counts as having no group, unless there was a sign that it has data.
        """
        for attempt in range(ATTEMPTS):
            try:
                has_group = await self._has_group(server)
            except TxconsulError as error:
                if server.id in self._uncertain:
                    return None
                pause = RETRY.pause(attempt + 1)
                self._log.warn(
                    "{server} does not say whether it belongs to a group, and is asked again in {pause} s: {error}",
                    server=server.name,
                    pause=pause,
                    error=error,
                )
                await deferLater(self._clock, pause)
            else:
                (self._uncertain.add if has_group is None else self._uncertain.discard)(server.id)
                return has_group
        return False

    def _wait_for(self, server: ServerParts) -> None:
        """Warn that a server may have a cluster's data, and try again soon with the servers in the pool then."""
        self._warnings.warn(
            server.id,
            "No cluster is bootstrapped while {server} may have the data of one: it is starting, or does not respond."
            " {remedy}",
            server=server.name,
            remedy=stop_waiting_for(server.name),
        )
        self._logged_problem = ""
        self._try_again_in(RETRY.first)

    def _try_again_in(self, seconds: float) -> None:
        cancel(self._next_attempt)
        self._next_attempt = self._clock.callLater(seconds, self.try_bootstrap)


class MissingBootstrap(Service):
    """Logs why a new server without C{bootstrap} and C{bootstrap_expect} has no leader, until a leader adds it."""

    jobs = NoJob("it only logs; the doctor reports that there is no cluster")
    _log = Logger("txconsul.agent")

    def __init__(self, has_retry_join: bool, consensus: Consensus, clock: IReactorTime) -> None:
        self._has_retry_join = has_retry_join
        self._consensus = consensus
        self._clock = clock
        self._next_check: IDelayedCall | None = None

    def startService(self) -> None:
        """Check soon, or after the time that a join needs."""
        super().startService()
        self._next_check = self._clock.callLater(JOIN_SECONDS if self._has_retry_join else CHECK_SECONDS, self._check)

    def stopService(self) -> None:
        """Stop checking."""
        super().stopService()
        cancel(self._next_check)

    def _check(self) -> None:
        if not self._consensus.is_running:  # it is reading its data
            self._next_check = self._clock.callLater(CHECK_SECONDS, self._check)
        elif self._consensus.is_blank:
            self._next_check = self._clock.callLater(REMIND_SECONDS, self._check)
            cause = ": no leader has added it" if self._has_retry_join else ", and will not elect a leader"
            remedy = join_or_found(has_retry_join=self._has_retry_join)
            self._log.warn("This server belongs to no cluster{cause}. {remedy}", cause=cause, remedy=remedy)
