"""Counts what the servers of many datacenters send while every link is slow, and no user asks the doctor."""

from typing import NamedTuple

from simulation.agents import TOKEN
from simulation.agents_tls import tls_configuration
from txconsul.net.memory import Conditions
from txconsul.testing.memory_cluster import MemoryCluster

#: On such links, some of the doctor's probes time out. Gossip in the WAN pool still works.
SLOW_LINKS = Conditions(delay=0.8)


class ServerLoad(NamedTuple):
    """
    The load of the servers in some time.

    @ivar packets: the datagrams and TCP segments that an average server has sent each minute.
    @ivar connections: the most that a secondary's server had at once, on average.
    """

    packets: int
    connections: int


def start_federation(datacenters: int) -> MemoryCluster:
    """Start datacenters with TLS and ACLs, each with one server and one client agent."""
    names = [f"dc{number + 1}" for number in range(datacenters)]
    keys: dict[str, object] = {"primary_datacenter": names[0]}
    tokens = dict.fromkeys(("initial_management", "agent", "replication"), TOKEN)
    keys["acl"] = {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens}
    keys["tls"] = tls_configuration(names)["tls"]
    cluster = MemoryCluster(1, 1, datacenters=names, configuration=keys).start()
    cluster.advance(20)
    return cluster


def count_load(cluster: MemoryCluster, minutes: int) -> ServerLoad:
    """Let each client agent fail, so that its server has a lasting finding. Slow down all links, and count."""
    wire, servers = cluster.wire, cluster.servers
    for client in cluster.clients:
        client.kill()
    packets, peaks = 0, {server.name: 0 for server in servers[1:]}

    def conditions_of_packet(from_: str, to: str) -> Conditions:
        nonlocal packets
        packets += 1
        return SLOW_LINKS

    wire.conditions_between = conditions_of_packet  # type: ignore[method-assign]
    for _ in range(60 * minutes):
        cluster.advance(1)
        peaks = {name: max(peak, len(wire.hosts[name].streams)) for name, peak in peaks.items()}
    del wire.conditions_between
    return ServerLoad(round(packets / len(servers) / minutes), round(sum(peaks.values()) / len(peaks)))
