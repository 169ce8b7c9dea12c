"""A cluster with lasting gateways, a sidecar and a peering, in which jobs with marked names come and go for good."""

from tests.agent.cluster.envoys import Stream
from tests.agent.grpc_services.calling import GRPC_PORT, ROOT, TLS_PORT
from tests.memory.churn import Churn
from tests.memory.scenarios import QUIET, Scenario
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk

#: Each name of a job contains this.
MARK = "oneoff"


def _start() -> Churn:
    """Start a server, a client agent with the proxies, and a peer that imports all services."""
    tokens = dict.fromkeys(("initial_management", "agent"), ROOT)
    configuration = {
        **QUIET,
        "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
        "ports": {"grpc": GRPC_PORT, "grpc_tls": TLS_PORT},
        "max_query_time": "5m",
        "telemetry": {"prometheus_retention_time": "1m", "disable_hostname": True},
    }
    cluster = MemoryCluster(datacenters=("dc1", "other"), configuration=configuration)
    client, peer = cluster.add(server=False), cluster["other-server1"]
    peer.configuration |= {"primary_datacenter": "other", "retry_join_wan": []}
    client.cache_disk = CacheDisk()
    cluster.start().advance(10)
    churn = Churn(cluster, ROOT, [client])
    token = churn.ok("POST", "peering/token", {"PeerName": "other"})["PeeringToken"]
    churn.ok("POST", "peering/establish", {"PeerName": "dc1", "PeeringToken": token}, at=peer)
    _write(churn, "proxy-defaults", "global", Config={"protocol": "http"})
    _write(churn, "exported-services", "default", Services=[{"Name": "*", "Consumers": [{"Peer": "other"}]}])
    _write(churn, "service-intentions", "*", Sources=[{"Name": "web", "Action": "allow"}])
    _write(
        churn, "ingress-gateway", "ingress", Listeners=[{"Port": 9, "Protocol": "http", "Services": [{"Name": "*"}]}]
    )
    for port, kind in enumerate(("ingress", "terminating", "mesh"), 1):
        churn.ok("PUT", "agent/service/register", {"Kind": f"{kind}-gateway", "Name": kind, "Port": port})
    _register_with_sidecar(churn, "web", ROOT, Mode="transparent")
    Stream(churn, client, "ingress", ROOT, client.name)  # the agent runs the queries of the others by itself
    cluster.advance(20)
    return churn


def _write(churn: Churn, kind: str, name: str, **fields: object) -> None:
    churn.ok("PUT", "config", {"Kind": kind, "Name": name, **fields})


def _register_with_sidecar(churn: Churn, name: str, token: str, **proxy: object) -> None:
    sidecar = {"Proxy": proxy, "Check": {"TTL": "1000h", "Status": "passing"}}
    service = {"Name": name, "Port": 80, "Connect": {"SidecarService": sidecar}}
    churn.ok("PUT", "agent/service/register", service, token=token)


def job(churn: Churn) -> None:
    """Run a service with a token and a sidecar, and one behind the terminating gateway. Then delete all of that."""
    name, outside = f"{MARK}-$", f"{MARK}-outside-$"
    token = churn.ok("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": name}]})
    _register_with_sidecar(churn, name, token["SecretID"])
    churn.ok("PUT", "catalog/register", {"Node": outside, "Address": "10.8.0.1", "Service": {"Service": outside}})
    _write(churn, "terminating-gateway", "terminating", Services=[{"Name": outside}])
    churn.cluster.advance(10)
    assert churn.ok("GET", f"catalog/service/{name}?peer=dc1", at=churn.cluster["other-server1"])
    _write(churn, "terminating-gateway", "terminating")
    churn.ok("PUT", "catalog/deregister", {"Node": outside})
    churn.ok("PUT", f"agent/service/deregister/{name}")
    churn.cluster.advance(5)
    churn.ok("DELETE", f"acl/token/{token['AccessorID']}")


JOBS = Scenario(_start, [job])
