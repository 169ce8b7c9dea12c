"""The clusters in which the workloads run."""

import base64
from collections.abc import Callable, Sequence
from typing import NamedTuple

from tests.agent.grpc_services.calling import GRPC_PORT, ROOT, TLS_PORT
from tests.memory import agent_workloads, mesh_workloads, protocol_workloads, workloads
from tests.memory.churn import Churn, Workload
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk

#: Timers that run less often than by default, so that simulated time is cheap.
_SLOW_GOSSIP = {"gossip_interval": "1s", "probe_interval": "10s"}
QUIET = {
    "performance": {"raft_multiplier": 10},
    "gossip_lan": _SLOW_GOSSIP,
    "gossip_wan": _SLOW_GOSSIP,
    "max_query_time": "2m",
    "default_query_time": "2m",
}
#: Servers get their votes, and fail, sooner than by default. They are in a WAN pool. The log stays short, since each
#: new server applies all of it.
_QUICK = {
    "raft_snapshot_threshold": 100,
    "raft_snapshot_interval": "20s",
    "raft_trailing_logs": 100,
    "autopilot": {"server_stabilization_time": "1s"},
    "gossip_wan": {"probe_interval": "1s", "probe_timeout": "0.5s"},
    "ports": {},
}


def _with_acls() -> Churn:
    """Start two servers and a client agent with ACLs, a secondary datacenter, and a cluster to peer with."""
    tokens = dict.fromkeys(("initial_management", "agent", "replication", "dns"), ROOT)
    configuration = {
        **QUIET,
        "primary_datacenter": "dc1",
        "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
        "encrypt": base64.b64encode(bytes(range(32))).decode(),
        "ports": {"grpc": GRPC_PORT, "grpc_tls": TLS_PORT},
        "telemetry": {"prometheus_retention_time": "1m"},
        "recursors": ["192.0.2.53"],
        "limits": {"http_max_conns_per_client": 1000},
        "cache": {"max_bytes": 4 << 20},  # each search for cycles visits all entries
    }
    cluster = MemoryCluster(datacenters=("dc1", "dc2", "other"), configuration=configuration)
    follower, client = cluster.add(), cluster.add(server=False)
    cluster["other-server1"].configuration |= {"primary_datacenter": "other", "retry_join_wan": []}
    cluster["dc2-server1"].configuration["kv_replication"] = [{"prefix": "x", "source_datacenter": "dc1"}]
    client.cache_disk = CacheDisk()
    for server in cluster.servers:
        server.configuration["kv_events"] = {"enabled": True}
    cluster.start()
    cluster.advance(60)
    assert cluster["server1"].leads
    return Churn(cluster, ROOT, [follower, client])


def _open_to_agents() -> Churn:
    """Start a server and a client agent that others can join."""
    cluster = MemoryCluster(1, 1, configuration={"primary_datacenter": "dc1", **_QUICK}).start()
    return Churn(cluster, "", cluster.clients)


def _secured() -> Churn:
    """Start a secured cluster of a server and a client agent."""
    cluster = MemoryCluster(1, 1, secure=True, configuration=_QUICK).start()
    return Churn(cluster, cluster.management_token, cluster.clients)


def _two_servers() -> Churn:
    """Start two servers and a client agent."""
    cluster = MemoryCluster(2, 1, configuration=QUIET).start()
    cluster.advance(30)
    return Churn(cluster, "", cluster.clients)


class Scenario(NamedTuple):
    """
    A cluster and its workloads.

    @ivar has_faults: whether agents fail. Their errors may pass any coroutine, so that only
        L{release_failures<txconsul.agent.memory.garbage_collector.release_failures>} ends all their cycles.
    @ivar skips_time: whether days can be skipped. Several servers would then elect a new leader, which has none of
        the leaks of the old one.
    """

    start: Callable[[], Churn]
    workloads: Sequence[Workload]
    has_faults: bool = True
    skips_time: bool = True


ROUTES = Scenario(
    _with_acls,
    [*workloads.WORKLOADS, *mesh_workloads.WORKLOADS, *protocol_workloads.WORKLOADS],
    has_faults=False,
    skips_time=False,
)
AGENTS = Scenario(_open_to_agents, agent_workloads.WORKLOADS)
SECURED = Scenario(_secured, [*agent_workloads.SECURED_WORKLOADS, workloads.browser_logins])
LEADERS = Scenario(_two_servers, [agent_workloads.leaders], skips_time=False)
SCENARIOS = (ROUTES, AGENTS, SECURED, LEADERS)
