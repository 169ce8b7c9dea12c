"""
Creates the services for C{retry_join} and C{retry_join_wan}, and finds the addresses of servers for RPC
before gossip has found any.

Source: Consul's "Agent configuration file reference". C{auto_encrypt} needs C{retry_join}.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from random import Random

from twisted.internet.defer import Deferred, succeed
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.checks.programs import Start
from txconsul.agent.joining.discovery import Discovery
from txconsul.agent.joining.entry_lookups import EntryLookups
from txconsul.agent.joining.retry_join import JoinSettings, RetryJoin
from txconsul.agent.joining.server_search import AddressSources, ServerSearch, entry_source
from txconsul.agent.joining.wan_join import wan_join
from txconsul.agent.pools.join_addresses import resolve
from txconsul.agent.pools.pools import Pools
from txconsul.agent.server_contact import ServerContact
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.errors import TxconsulError
from txconsul.gossip.addresses import parse
from txconsul.gossip.pool import GossipPool
from txconsul.gossip.protocol import host_of
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, MemberEvent
from txconsul.serf.server_members import server_of
from txconsul.system.scheduling.timers import ReportingMultiService

#: The default of C{retry_interval}. With a longer one, users want few attempts, so the search leaves C{retry_join} out.
SEARCH_INTERVAL_MAX = 30.0

_log = Logger("txconsul.agent.joining")


def configured_joins(
    configuration: AgentConfiguration,
    pools: Pools,
    network: INetwork,
    start: Start,
    *,
    has_leader: Callable[[], bool],
    leads: Callable[[], bool],
    has_cluster: Callable[[], bool],
    warnings: AgentWarnings,
    exhausted: Callable[[Failure], object],
    contact: ServerContact,
    more_sources: Iterable[AddressSources],
    rng: Random,
) -> ReportingMultiService:
    """
    Return the services that join the configured pools.

    @param start: starts programs; see L{Discovery}.
    @param has_leader: whether this agent knows a leader, or cannot know.
    @param leads: whether this is the leader. It repeats no C{retry_join}, but continues an unfinished one.
    @param has_cluster: whether this is a server of an open cluster that has had a leader; see L{ServerSearch}.
    @param exhausted: called when a pool could not be joined after the maximum number of attempts; see L{RetryJoin}.
    @param more_sources: for the L{ServerSearch}, in addition to C{retry_join}.
    """
    find = Discovery(network, start, configuration.plugins).find
    clock, joins, settings = network.clock, ReportingMultiService(), _lan_settings(configuration)

    def is_lost() -> bool:
        return not leads() and (pools.is_lost() or not has_leader())

    def is_found() -> bool:
        if leads() and lan_join.joined:
            return True
        others = (server for server in pools.lan.core.members.servers() if server.name != configuration.node_name)
        return any(server.status is MemberStatus.ALIVE for server in others) and not is_lost()

    has_tried = False
    pools.own_cluster.has_unfinished_join = bool(configuration.retry_join)

    def finish_join(count: int) -> int:
        pools.own_cluster.has_unfinished_join = False
        return count

    def join_lan(addresses: list[str]) -> Deferred[int]:
        """
        Join the LAN pool. The first join of a start goes wherever the addresses lead. Once the agent has been in its
        cluster, each repeat looks first.
        """
        nonlocal has_tried
        is_repeat = has_tried and (lan_join.joined or pools.own_cluster.has_met)
        has_tried = True
        # The stored addresses of auto_config may be outdated, which is no fault if the servers were found.
        if configuration.auto_config.enabled and not pools.is_lost():
            addresses = list(dict.fromkeys([*_alive_server_addresses(pools.lan), *addresses]))
        is_automatic = is_repeat and bool(pools.own_cluster.id)
        return pools.join(addresses, is_automatic=is_automatic, takes_turns=True).addCallback(finish_join)

    def joins_again() -> bool:
        return is_lost() and (bool(pools.own_cluster.id) or not has_cluster())

    lan_join: RetryJoin = RetryJoin(settings, find, join_lan, joins_again, clock, exhausted, is_found=is_found)
    lan_join.setServiceParent(joins)

    def on_event(pool: GossipPool, event: Event) -> None:
        if pool is pools.lan and not (isinstance(event, MemberEvent) and server_of(event.member) is None):
            lan_join.pool_changed()

    pools.listen(on_event)
    entries = configuration.retry_join if configuration.retry_interval <= SEARCH_INTERVAL_MAX else ()
    sources = [entry_source(entry, configuration.serf_lan_bind.port, network, find) for entry in entries]
    search = ServerSearch(
        pools,
        lambda: [*sources, *(source for more in more_sources for source in more())],
        lambda: contact.is_lost or not has_leader(),
        leads,
        has_cluster,
        warnings,
        rng,
        lan_join.retry_now,
    )
    search.setServiceParent(joins)
    if configuration.server:
        wan_join(configuration, pools, find, clock, exhausted).setServiceParent(joins)
    return joins


def _lan_settings(configuration: AgentConfiguration) -> JoinSettings:
    return JoinSettings(
        pool="LAN",
        addresses=configuration.retry_join,
        interval=configuration.retry_interval,
        retries_max=max(configuration.retry_max, 0),
    )


def _alive_server_addresses(lan: GossipPool) -> list[str]:
    alive = (member for member in lan.core.members.servers() if member.status is MemberStatus.ALIVE)
    return [join_address(host_of(member.addr), member.port) for member in alive if server_of(member) is not None]


async def resolve_entries(
    entries: Sequence[str],
    configuration: AgentConfiguration,
    network: INetwork,
    start: Start,
    *,
    keep_ports: bool,
    skip_slow: bool = False,
) -> list[str]:
    """
    Return the RPC addresses of servers for entries like those of C{retry_join}. The default port is this agent's own
    C{ports.server}.

    @param start: starts programs; see L{Discovery}.
    @param keep_ports: False if the ports in the entries are those of gossip.
    @param skip_slow: whether to give up a lookup after some seconds if other entries have addresses. Set it only for
        a first attempt, since the slow entry may be the only one that leads to a server.
    """
    find = Discovery(network, start, configuration.plugins).find
    join = None if skip_slow else lambda known: succeed(0)
    lookups = EntryLookups(entries, find, join, network.clock, on_hang=lambda error: None)
    addresses: dict[str, None] = {}
    for text in await lookups.addresses():
        try:
            host = text if keep_ports else parse(text, 0).host
            for address, port in await resolve(network, host, configuration.ports.server):
                addresses[join_address(address, port)] = None
        except TxconsulError as error:
            _log.warn("Cannot find the servers of an entry entry={entry}: {error}", entry=text, error=error)
    return list(addresses)
