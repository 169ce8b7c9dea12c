"""The part that decides which instances get local ports."""

from __future__ import annotations

from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, maybeDeferred

from txconsul.agent.dial_out.reachable import ReachableInstances
from txconsul.agent.dial_out.relayed_datacenters import RelayedDatacenters
from txconsul.agent.timed_calls import within
from txconsul.api.methods.operator import status
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.query import Context

if TYPE_CHECKING:
    from txconsul.agent.lifecycle.parts.basic import BasicParts
    from txconsul.agent.lifecycle.parts.cluster import ClusterParts
    from txconsul.door.door_context import Ask
    from txconsul.serf.members import Member

#: Seconds for another datacenter to show that it is there.
_PROBE_SECONDS = 10.0


def add_reachable_instances(basic: BasicParts, cluster: ClusterParts, ask: Ask) -> ReachableInstances:
    """Add L{ReachableInstances} to an agent, with its knowledge of the relayed datacenters."""
    configuration, pools, clock = basic.configuration, cluster.pools, basic.clock

    def own_servers() -> list[Member]:
        return [] if pools.lan.node is None else pools.lan.node.members.servers()

    def responds(datacenter: str) -> Deferred[object]:
        request = DCSpecificRequest(datacenter=datacenter)
        return within(_PROBE_SECONDS, clock, maybeDeferred(ask, status.leader.name, request, Context()))

    servers = None if configuration.server else own_servers
    relayed = RelayedDatacenters(configuration.datacenter, cluster.dial_out, servers, responds, basic.stored, clock)
    relayed.setServiceParent(basic.parent)
    if servers is not None:
        pools.listen(lambda pool, event: relayed.review())
    reachable = ReachableInstances(configuration.datacenter, relayed, cluster.local_ports, clock)
    reachable.setServiceParent(basic.parent)
    basic.metrics.entrances.checks.append(reachable.failures)
    return reachable
