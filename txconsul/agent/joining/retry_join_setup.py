"""
Creates the services for C{retry_join} and C{retry_join_wan}, and finds the addresses of servers for RPC
before gossip has found any.

Source: Consul's "Agent configuration file reference". C{auto_encrypt} needs C{retry_join}.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.checks.programs import Start
from txconsul.agent.configuration.agent_configuration import AgentConfiguration
from txconsul.agent.joining.discovery import Discovery, is_discovered, redact_entry
from txconsul.agent.joining.retry_join import JoinSettings, RetryJoin
from txconsul.agent.pools.join_addresses import resolve
from txconsul.agent.pools.pools import Pools
from txconsul.agent.timers import ReportingMultiService
from txconsul.errors import TxconsulError
from txconsul.gossip.addresses import parse
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address

_log = Logger("txconsul.agent.joining")


def configured_joins(
    configuration: AgentConfiguration,
    pools: Pools,
    network: INetwork,
    start: Start,
    *,
    has_leader: Callable[[], bool],
    exhausted: Callable[[Failure], object],
) -> ReportingMultiService:
    """
    Return the services that join the configured pools.

    @param start: starts programs; see L{Discovery}.
    @param has_leader: whether this agent knows a leader, or cannot know.
    @param exhausted: called when a pool could not be joined after the maximum number of attempts; see L{RetryJoin}.
    """
    find = Discovery(network, start, configuration.plugins).find
    clock, joins = network.clock, ReportingMultiService()
    settings = JoinSettings(
        pool="LAN",
        addresses=configuration.retry_join,
        interval=configuration.retry_interval,
        retries_max=max(configuration.retry_max, 0),
    )

    def is_lost() -> bool:
        return pools.is_lost() or not has_leader()

    RetryJoin(settings, find, pools.join, is_lost, clock, exhausted).setServiceParent(joins)
    if configuration.server:
        settings = JoinSettings(
            pool="WAN",
            addresses=configuration.retry_join_wan,
            interval=configuration.retry_interval_wan,
            retries_max=max(configuration.retry_max_wan, 0),
        )
        join, is_wan_lost = partial(pools.join, wan=True), partial(pools.is_lost, wan=True)
        RetryJoin(settings, find, join, is_wan_lost, clock, exhausted).setServiceParent(joins)
    return joins


async def resolve_entries(
    entries: Iterable[str], configuration: AgentConfiguration, network: INetwork, start: Start, *, keep_ports: bool
) -> list[str]:
    """
    Return the RPC addresses of servers for entries like those of C{retry_join}. The default port is this agent's own
    C{ports.server}.

    @param start: starts programs; see L{Discovery}.
    @param keep_ports: False if the ports in the entries are those of gossip.
    """
    find = Discovery(network, start, configuration.plugins).find
    addresses: dict[str, None] = {}
    for entry in entries:
        try:
            for text in await find(entry) if is_discovered(entry) else [entry]:
                host = text if keep_ports else parse(text, 0).host
                for address, port in await resolve(network, host, configuration.ports.server):
                    addresses[join_address(address, port)] = None
        except TxconsulError as error:
            _log.warn(
                "Cannot find the servers of an entry entry={entry}: {error}", entry=redact_entry(entry), error=error
            )
    return list(addresses)
