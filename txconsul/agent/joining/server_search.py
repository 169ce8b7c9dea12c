"""
Search for the servers in the LAN pool every few seconds while the agent has none.

Departure: Consul's agents try one failed member every 30 seconds, and only the addresses of C{retry_join} until their
first success.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from random import Random

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.joining.discovery import is_discovered
from txconsul.agent.joining.retry_join import Find
from txconsul.agent.pools.join_addresses import resolve
from txconsul.agent.pools.pools import Pools
from txconsul.errors import TxconsulError
from txconsul.gossip.pool import GossipPool, JoinFailed
from txconsul.gossip.protocol import addr_of, host_of, printable
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address
from txconsul.metrics.jobs import NoJob
from txconsul.records.operator.client_problems import OTHER_CLUSTER
from txconsul.remedies.membership import move_agent
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent, RejoinRefused
from txconsul.serf.rejoining import FOLLOW_REBUILT_SECONDS, OtherCluster
from txconsul.serf.server_members import server_of
from txconsul.swim.members import Address
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import cancel, in_background

#: The least seconds between two rounds. A random part of one second is added, and of C{SECONDS_PER_MEMBER} for each
#: alive member: one agent that finds a server is enough for its whole pool.
ROUND_SECONDS, SECONDS_PER_MEMBER = 1.5, 0.1
#: The most addresses of one kind that a round tries: of failed servers, of the snapshot, or of one entry.
ADDRESSES_MAX = 5
#: The least seconds between two searches of a program or a cloud provider, and the same after it has failed.
DISCOVERY_SECONDS, DISCOVERY_FAILED_SECONDS = 3.0, 30.0
#: A client agent warns when it has had no server for so many seconds. Agents often start before their servers.
WARNING_SECONDS = 15.0

HostPort = tuple[str, int]
#: Returns addresses at which servers may gossip. It may raise L{TxconsulError}.
AddressSource = Callable[[], Awaitable[Sequence[HostPort]]]
#: Returns the present sources, which a reload may change.
AddressSources = Callable[[], Sequence[AddressSource]]

_log = Logger("txconsul.agent.joining")


class ServerSearch(Service):
    """
    Each round tries the stored addresses, those of failed servers and of Serf's snapshot, and then the configured ones.
    It does not wait for the round before, since an attempt at a silent host takes long. It waits while a
    response is read or merged.

    L{txconsul.serf.rejoining} decides whether an address is joined. While the agent waits before it follows another
    cluster, each round asks that cluster again, and also the former members of the agent's own.
    """

    jobs = NoJob("retry_join reports its attempts, and the doctor reports failed servers")

    def __init__(
        self,
        pools: Pools,
        sources: AddressSources,
        has_no_leader: Callable[[], bool],
        leads: Callable[[], bool],
        has_cluster: Callable[[], bool],
        warnings: AgentWarnings,
        rng: Random,
        joined: Callable[[], object],
    ) -> None:
        """
        @param sources: the configured addresses. They are used while the pool has no server.
        @param has_no_leader: whether to try the stored addresses although the pool has a server.
        @param leads: whether this is the leader, which does not search even if it is alone.
        @param has_cluster: whether this is a server that has had a leader. It uses the configured addresses only while
            it has no leader. If its cluster has no ID, it tries only those at which it knows a server.
        @param joined: called when a configured address was joined.
        """
        self._pools = pools
        self._sources = sources
        self._has_no_leader = has_no_leader
        self._leads = leads
        self._has_cluster = has_cluster
        self._warnings = warnings
        self._rng = rng
        self._joined = joined
        self._alarm = Alarm(pools.lan.clock, self._search_in_turn)
        self._turn: Deferred[None] | None = None
        self._asking: dict[AddressSource, Deferred[None]] = {}
        self._is_scheduled = self._was_lost = self._was_waiting = False
        #: When to warn of the missing servers; infinite after the warning, and None while there is a server.
        self._warn_at: float | None = None
        pools.listen(self._on_event)

    def startService(self) -> None:
        """Search, unless the first attempts to join have found the servers by then."""
        super().startService()
        self._schedule()

    def stopService(self) -> None:
        """Stop searching."""
        super().stopService()
        self._alarm.close()
        cancel(self._turn)
        for asking in [*self._asking.values()]:
            asking.cancel()

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if not self.running or pool is not self._pools.lan:
            return
        if isinstance(event, RejoinRefused):
            self._update_warning()
            if self._awaited() and not self._was_waiting:  # its own cluster gets the same chance to respond
                self._search()
                self._alarm.start(FOLLOW_REBUILT_SECONDS)
        elif isinstance(event, MemberEvent) and server_of(event.member) is not None:
            self._update_warning()
            if not self._is_scheduled and event.kind is not EventKind.JOIN:
                self._schedule()

    def _other_clusters(self) -> list[OtherCluster]:
        return self._pools.own_cluster.other_clusters(self._pools.lan.clock.seconds())

    def _awaited(self) -> list[OtherCluster]:
        """Return the clusters that the agent follows after a wait, unless its own returns."""
        return [other for other in self._other_clusters() if other.wait is not None]

    def _update_warning(self) -> None:
        others = self._other_clusters()
        if others and not self._leads() and (self._pools.is_lost() or self._has_no_leader()):
            if OTHER_CLUSTER not in self._warnings.codes:
                self._warnings.add(OTHER_CLUSTER, _describe_wait(others[0]))
        else:
            self._warnings.remove(OTHER_CLUSTER)

    def _schedule(self) -> None:
        members = self._pools.lan.core.members
        alive = 0 if self._was_waiting else len(members) - len(members.failed) - len(members.left)
        self._is_scheduled = True
        self._alarm.start(ROUND_SECONDS + self._rng.random() * (1 + alive * SECONDS_PER_MEMBER))

    def _search_in_turn(self) -> None:
        async def search() -> None:
            await self._pools.lan.wait_for_turn(after_new_joins=True)
            self._search()

        if self._turn is None or self._turn.called:
            self._turn = in_background(search(), _log, "A search for servers failed")

    def _search(self) -> None:
        lan, is_alone = self._pools.lan, self._pools.is_lost()
        failed_members = [one for name in lan.core.members.failed if (one := lan.core.members.get(name)) is not None]
        failed_servers = [one.address for one in failed_members if server_of(one) is not None]
        awaited_servers = [other.address for other in self._awaited()]
        is_lost = is_alone or self._has_no_leader()
        self._is_scheduled, self._was_waiting = False, bool(awaited_servers)
        self._update_warning()
        if lan.core.is_leaving:
            return
        has_left = self._has_cluster() and any(one.status is MemberStatus.LEFT for one in lan.core.members.servers())
        if is_lost or failed_servers or has_left:  # the leader may be lost only after its event
            self._schedule()
        if is_lost and self._leads():
            return
        if is_lost and not self._was_lost:
            _log.info("Searching for servers every few seconds")
        self._was_lost = is_lost
        self._warn_if_alone(is_alone)
        if not is_lost:
            lan.forget_missing_members()
        else:
            self._join(_host_ports(failed_servers))
            self._join(_host_ports(lan.missing_members().values()))
        if awaited_servers:
            self._join(_host_ports(one for one in self._pools.own_cluster.last_servers() if one not in failed_servers))
            self._join(_host_ports(one.address for one in failed_members if server_of(one) is None))
            self._join(_host_ports(awaited_servers), is_configured=True)
        for source in self._sources() if (self._has_no_leader() if self._has_cluster() else is_alone) else ():
            if source not in self._asking:
                asking = self._asking[source] = in_background(self._ask(source), _log, "A search for servers failed")
                asking.addCallback(self._on_asked, source)

    def _warn_if_alone(self, is_alone: bool) -> None:
        """Warn once when a client agent has been without servers for a while."""
        core, now = self._pools.lan.core, self._pools.lan.clock.seconds()
        servers = [server.name for server in core.members.servers()]
        if not is_alone or core.name in servers:
            self._warn_at = None
        elif self._warn_at is None:
            self._warn_at = now + WARNING_SECONDS
        elif now >= self._warn_at:
            self._warn_at = inf
            _log.warn(
                "This client agent has no server, so requests for the cluster fail. {advice}",
                advice="Check that the servers run, and that this agent reaches their gossip port"
                if servers or self._sources()
                else "Check that -retry-join names an agent of the cluster. To run a server here instead, add -server",
            )

    def _on_asked(self, _: None, source: AddressSource) -> None:
        del self._asking[source]

    async def _ask(self, source: AddressSource) -> None:
        with suppress(TxconsulError):
            addresses = await source()
            await self._pools.lan.wait_for_turn()
            if self._has_cluster() and not self._pools.own_cluster.id:
                server_addresses = {member.address for member in self._pools.lan.core.members.servers()}
                addresses = [(host, port) for host, port in addresses if (addr_of(host), port) in server_addresses]
            if self.running:
                self._join(addresses, is_configured=True)

    def _join(self, addresses: Sequence[HostPort], *, is_configured: bool = False) -> None:
        """Try some of the addresses at which the pool has no alive member. Failures are expected, and not logged."""
        lan = self._pools.lan
        if not addresses or lan.core.is_leaving:
            return
        alive_addresses = {member.address for member in lan.core.members if member.status is MemberStatus.ALIVE}
        candidates = [(host, port) for host, port in addresses if (addr_of(host), port) not in alive_addresses]
        for host, port in self._rng.sample(candidates, min(len(candidates), ADDRESSES_MAX)):
            joining = lan.join(host, port, ignore_old=is_configured, is_automatic=True)
            if is_configured:
                joining.addCallback(lambda _: self._joined())
            joining.addErrback(lambda failure: failure.trap(JoinFailed))


def _host_ports(addresses: Iterable[Address]) -> list[HostPort]:
    return [(host_of(addr), port) for addr, port in addresses]


def _describe_wait(other: OtherCluster) -> str:
    address = join_address(host_of(other.address[0]), other.address[1])
    outcome = (
        f"A server with Raft data never joins another cluster by itself. {move_agent(is_secured=False)}"
        if other.wait is None
        else f"It joins that cluster if none of its own servers responds within {other.wait:.0f} s"
    )
    return (
        f"This agent waits for the servers of its own cluster. {address} leads to server {printable(other.server)} of"
        f" another cluster. {outcome}"
    )


def entry_source(entry: str, default_port: int, network: INetwork, find: Find) -> AddressSource:
    """Return a function that finds the addresses for an entry of C{retry_join}, with a pause between searches."""
    if not is_discovered(entry):
        return partial(resolve, network, entry, default_port)
    next_at = 0.0

    async def discover() -> list[HostPort]:
        nonlocal next_at
        if network.clock.seconds() < next_at:
            return []
        next_at = network.clock.seconds() + DISCOVERY_FAILED_SECONDS  # the provider may limit the rate of requests
        address_texts = await find(entry)
        next_at = network.clock.seconds() + DISCOVERY_SECONDS
        addresses: list[HostPort] = []
        for text in address_texts:
            with suppress(TxconsulError):
                addresses += await resolve(network, text, default_port)
        return addresses

    return discover
