"""Steps with a second cluster in the same network, whose datacenter has the same name."""

from collections.abc import Iterator
from contextlib import contextmanager

from simulation.ordinary.health import wait_for_group
from simulation.ordinary.operator import OrdinaryOperator
from simulation.ordinary.servers import replace_at_once, replace_others, restart_all, restart_in_turn
from simulation.ordinary.site import OWNER_KEY, OrdinaryDatacenter

#: How long two clusters run beside each other: longer than the pause between gossip's attempts to reconnect.
NEARBY_SECONDS = 40.0
#: The longest ordinary restart of all servers.
RESTART_SECONDS = 50.0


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
        operator.stop(dc, [server], operator.rng.choice(("SIGTERM", "leave")))
        site.discard(dc, server)
    operator.switch_off(dc.cluster)


def move_to_old_addresses(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Switch off all machines but one server. While that still runs, a new cluster restarts at their addresses."""
    site, new = operator.site, operator.new_datacenter(operator.new_cluster(), dc.name)
    operator.grow(dc, 3)
    operator.found(new, 3)
    last, addresses = operator.rng.choice(dc.servers), [server.address for server in dc.servers]
    for machine in [one for one in dc.machines if one is not last]:
        operator.stop(dc, [machine])
        site.discard(dc, machine)
    operator.pause()
    addresses.remove(last.address)
    for server, address in zip(new.servers, addresses, strict=False):
        operator.stop(new, [server])
        server.address = address
        operator.start(server)
        wait_for_group(site, new)
    site.advance(NEARBY_SECONDS)
    operator.switch_off(dc.cluster)


def cut_off_client_during_move(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Point the DNS name to a new cluster. A client agent of the old one then loses its network for a while."""
    site, cut = operator.site, operator.add(dc, server=False)
    with _name_leading_elsewhere(operator, dc):
        operator.cut_off(cut)
        site.advance(operator.rng.choice((12.0, 40.0, 100.0)))
        operator.reconnect()
    operator.retire(dc, cut)


def restart_servers_during_move(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Restart all servers, while the DNS name that only the client agents use leads to a new cluster."""
    with _name_leading_elsewhere(operator, dc):
        operator.stop(dc, dc.servers, operator.rng.choice(("SIGTERM", "SIGKILL")))
        operator.site.advance(operator.rng.uniform(15.0, RESTART_SECONDS))
        for server in dc.servers:
            server.configuration["retry_join"] = []
        operator.start_all(dc.servers)
    for server in dc.servers:
        server.configuration["retry_join"] = [dc.dns_name]
    restart_in_turn(operator, dc)


@contextmanager
def _name_leading_elsewhere(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> Iterator[None]:
    """Let the DNS name of a datacenter lead to a new cluster, until the datacenter works again."""
    new = operator.new_datacenter(operator.new_cluster(dc.cluster.token), dc.name)
    operator.found(new, 1)
    operator.wait_until_well(dc.cluster)
    operator.trace(f"{dc.dns_name} leads to {new}")
    operator.point_name(dc.dns_name, new)
    yield
    operator.wait_until_well(dc.cluster)
    operator.site.advance(NEARBY_SECONDS)
    operator.point_name(dc.dns_name, dc)
    operator.switch_off(new.cluster)


def return_beside_neighbour(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Replace the other servers while one is off. When it returns, another cluster has their addresses."""
    site = operator.site
    operator.grow(dc, 3)
    absent, *others = operator.rng.sample(dc.servers, len(dc.servers))
    operator.stop(dc, [absent])
    replace_others(operator, dc, absent)
    addresses = [server.address for server in others if server.address in site.free_addresses]
    site.free_addresses = [address for address in site.free_addresses if address not in addresses]
    neighbour = operator.new_datacenter(operator.new_cluster(), "dc1")
    operator.found(neighbour, 1, clients=0, addresses=addresses)
    operator.start(absent)
    site.advance(NEARBY_SECONDS)
    for cluster in site.clusters:
        operator.wait_until_well(cluster)
    operator.switch_off(neighbour.cluster)


def take_over_neighbour(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Give up another cluster, whose server joins this one with an empty data directory."""
    site, neighbour = operator.site, operator.new_datacenter(operator.new_cluster(), "dc1")
    operator.found(neighbour, 1, clients=0)
    (server,) = neighbour.servers
    operator.stop(neighbour, [server])
    operator.switch_off(neighbour.cluster)
    dc.next_addresses.append(server.address)
    site.free_names.append(server.node_name)
    operator.grow(dc, len(dc.servers) + 1)
    operator.retire(dc, dc.servers[0])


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
