"""The parts that give an agent's callers a port for each instance that only servers can reach."""

from __future__ import annotations

from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, maybeDeferred

from txconsul.agent.dial_out.local_ports import LocalPorts
from txconsul.agent.dial_out.reachable import ReachableInstances
from txconsul.agent.dial_out.relay_counts import RelayCounts
from txconsul.agent.dial_out.relayed_datacenters import RelayedDatacenters
from txconsul.agent.timed_calls import within
from txconsul.api.methods.operator import status
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.entrances import LOCAL_PORTS
from txconsul.records.query import Context

if TYPE_CHECKING:
    from txconsul.agent.dial_out.connections import DialOut
    from txconsul.agent.lifecycle.parts.basic import BasicParts
    from txconsul.agent.lifecycle.parts.cluster import ClusterParts
    from txconsul.door.door_context import Ask
    from txconsul.serf.members import Member

#: Seconds for another datacenter to show that it is there.
_PROBE_SECONDS = 10.0


def add_local_ports(basic: BasicParts, dial_out: DialOut) -> LocalPorts:
    """Add the local ports to an agent."""
    entrance = basic.metrics.entrances[LOCAL_PORTS]
    counts = RelayCounts(basic.network, basic.metrics)
    ports = LocalPorts(basic.configuration, basic.network, basic.local, dial_out.connect, entrance, counts)
    ports.setServiceParent(basic.parent)
    return ports


def add_reachable_instances(basic: BasicParts, cluster: ClusterParts, ask: Ask) -> ReachableInstances:
    """Add what decides which instances get local ports."""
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
