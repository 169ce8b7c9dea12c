"""Steps with a second cluster in the same network, whose datacenter has the same name."""

from __future__ import annotations

from simulation.ordinary.operator import OrdinaryOperator
from simulation.ordinary.servers import replace_at_once, restart_all
from simulation.ordinary.site import OWNER_KEY, OrdinaryDatacenter

#: How long two clusters run beside each other: longer than the pause between gossip's attempts to reconnect.
NEARBY_SECONDS = 40.0


def found_neighbour(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Replace the servers. Another cluster gets addresses and names of the old ones, and both restart."""
    replace_at_once(operator, dc)
    neighbour = operator.new_datacenter(operator.new_cluster(), "dc1")
    operator.found(neighbour, operator.rng.choice((1, 3)), clients=0)
    operator.site.advance(NEARBY_SECONDS * operator.rng.random())
    for each in operator.rng.sample([dc, neighbour], 2):
        restart_all(operator, each)
        operator.wait_until_well(each.cluster)
    operator.switch_off(neighbour.cluster)


def move_to_new_cluster(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Found a new cluster, point the DNS name of C{retry_join} to it, and switch the old servers off one by one."""
    site, size = operator.site, len(dc.servers)
    new = operator.new_datacenter(operator.new_cluster(dc.cluster.token), dc.name)
    operator.found(new, size)
    for client in dc.clients:
        operator.retire(dc, client)
    operator.trace(f"{dc.dns_name} leads to {new}")
    operator.point_name(dc.dns_name, new)
    for server in operator.rng.sample(dc.servers, size):
        site.advance(NEARBY_SECONDS if len(dc.servers) == 1 else 0.0)
        operator.stop(dc, [server], operator.rng.choice(("SIGTERM", "leave")) if len(dc.servers) > 2 else "SIGTERM")
        site.discard(dc, server)
    operator.switch_off(dc.cluster)


def practise_restore(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Restore a snapshot at a test server, which runs beside the cluster for a while."""
    site, saved = operator.site, operator.save(dc)
    test = operator.new_datacenter(operator.new_cluster(dc.cluster.token), "dc1")
    operator.start_first_servers(test, 1)
    site.clusters.remove(test.cluster)  # until it has another owner than the snapshot
    operator.restore(test, saved)
    test.cluster.token = dc.cluster.token
    site.insist(test, "PUT", OWNER_KEY, str(test))
    site.clusters.append(test.cluster)
    site.advance(NEARBY_SECONDS)
    operator.wait_until_well(dc.cluster)
    operator.switch_off(test.cluster)
