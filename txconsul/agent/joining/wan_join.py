"""
Joins a server to the WAN pool at the addresses of C{retry_join_wan}, and again whenever other datacenters are missing.

L{txconsul.agent.pools.wan_flood_join} then brings in the other servers of its datacenter.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.joining.retry_join import Find, JoinSettings, RetryJoin
from txconsul.agent.pools.pools import Pools
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.gossip.pool import GossipPool
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of


def wan_join(
    configuration: AgentConfiguration,
    pools: Pools,
    find: Find,
    clock: IReactorTime,
    exhausted: Callable[[Failure], object],
) -> RetryJoin:
    """Return the service that joins the WAN pool. @param exhausted: see L{RetryJoin}."""
    settings = JoinSettings(
        pool="WAN",
        addresses=configuration.retry_join_wan,
        interval=configuration.retry_interval_wan,
        retries_max=max(configuration.retry_max_wan, 0),
    )
    missing = partial(_missing_in_wan, pools.wan, configuration)
    joining: RetryJoin = RetryJoin(
        settings,
        find,
        lambda addresses: pools.join(addresses, wan=True, is_automatic=joining.was_complete, takes_turns=True),
        lambda: bool(missing()),
        clock,
        exhausted,
        missing,
        is_found=lambda: pools.wan is not None and not missing(),
    )
    pools.listen(lambda pool, event: joining.pool_changed() if pool is pools.wan else None)
    return joining


def _missing_in_wan(wan: GossipPool | None, configuration: AgentConfiguration) -> str:
    """
    Return what the WAN pool lacks; empty if nothing. A secondary datacenter needs its primary, since two secondaries
    may find only each other. Any other datacenter is enough for the primary.
    """
    if wan is None or wan.core.is_leaving:
        return ""
    own_datacenter = configuration.datacenter
    primary = configuration.primary_datacenter or own_datacenter
    servers = (server_of(member) for member in wan.core.members if member.status is MemberStatus.ALIVE)
    datacenters = {server.datacenter for server in servers if server is not None}
    if primary != own_datacenter:
        return "" if primary in datacenters else f"server of the primary datacenter {primary}"
    return "" if datacenters - {own_datacenter} else "server of another datacenter"
