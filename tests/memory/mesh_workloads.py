"""Workloads for the service mesh: config entries, intentions, certificates, Envoys and peerings."""

from tests.agent.cluster.envoys import Stream
from tests.agent.grpc_services.messages import registration
from tests.memory.churn import Churn
from tests.memory.workloads import NODE
from tests.net.tls.issued import SERVER, certificate_pem, key_pem

_PEM = {"Certificate": certificate_pem(SERVER[0]).decode(), "PrivateKey": key_pem(SERVER[1]).decode()}
_KEYS = {"Remote": {"URI": "https://$.test/keys"}}
_LISTENERS = [
    {
        "Name": "web",
        "Port": 1,
        "Protocol": "http",
        "TLS": {"Certificates": [{"Kind": "inline-certificate", "Name": "$"}]},
    },
    {"Name": "sql", "Port": 2, "Protocol": "tcp"},
]


def _parents(listener: str) -> list[dict[str, str]]:
    return [{"Kind": "api-gateway", "Name": "api-$", "SectionName": listener}]


#: The name and the fields of an entry of each kind, in an order in which they can be written.
ENTRIES = {
    "mesh": ("mesh", {"Meta": {"$": "$"}}),
    "proxy-defaults": ("global", {"Config": {"$": "$"}}),
    "service-defaults": ("db-$", {"Protocol": "http"}),
    "service-resolver": ("db-$", {"Subsets": {"$": {"Filter": "Service.Meta.version == $"}}}),
    "service-splitter": ("db-$", {"Splits": [{"Weight": 100, "ServiceSubset": "$"}]}),
    "service-router": ("db-$", {"Routes": [{"Match": {"HTTP": {"PathRegex": "/$.*"}}}]}),
    "jwt-provider": ("$", {"Issuer": "$", "JSONWebKeySet": _KEYS}),
    "service-intentions": ("db-$", {"Sources": [{"Name": "web-$", "Action": "allow"}]}),
    "ingress-gateway": ("ingress-$", {"Listeners": [{"Port": 1, "Protocol": "http", "Services": [{"Name": "db-$"}]}]}),
    # The same service each time: the deletion of the entry does not release its virtual address.
    "terminating-gateway": ("terminating-$", {"Services": [{"Name": "outside"}]}),
    "inline-certificate": ("$", _PEM),
    "file-system-certificate": ("$", {"Certificate": "/$.pem", "PrivateKey": "/$.key"}),
    "api-gateway": ("api-$", {"Listeners": _LISTENERS}),
    "http-route": ("$", {"Parents": _parents("web"), "Rules": [{"Services": [{"Name": "db-$"}]}]}),
    "tcp-route": ("$", {"Parents": _parents("sql"), "Services": [{"Name": "sql-$"}]}),
    "exported-services": ("default", {"Services": [{"Name": "db-$", "Consumers": [{"Peer": "peer-$"}]}]}),
    "rate-limit": ("global", {"Config": {"Priority": True, "TokenReadRate": 1e6, "TokenWriteRate": 1e6}}),
    "control-plane-request-limit": ("global", {"Mode": "enforcing", "ReadRate": 1e6, "WriteRate": 1e6}),
}
_GATEWAYS = ("ingress", "terminating", "api", "mesh")


def _connect_envoy(churn: Churn, agent, id: str, node: str) -> Stream:
    stream = Stream(churn, agent, churn.fill(id), churn.root, node)
    churn.later(lambda: stream.call.transport.abortConnection())
    return stream


def proxies(churn: Churn) -> None:
    """Write a config entry of each kind, while Envoys are connected for a sidecar and for each kind of gateway."""
    upstreams = [{"DestinationName": "db-$", "LocalBindPort": 9}]
    sidecar = {"Proxy": {"Upstreams": upstreams, "Mode": "transparent"}, "Check": {"TTL": "1h"}}
    churn.ok("PUT", "agent/service/register", {"Name": "web-$", "Port": 80, "Connect": {"SidecarService": sidecar}})
    for port, kind in enumerate(_GATEWAYS, 1):
        churn.ok("PUT", "agent/service/register", {"Kind": f"{kind}-gateway", "Name": f"{kind}-$", "Port": port})
    churn.ok("PUT", "catalog/register", registration("db-$"))
    churn.wait("discovery-chain/db-$?cached", "config/service-defaults/db-$", "agent/connect/ca/leaf/web-$")
    for kind, (name, fields) in ENTRIES.items():
        churn.ok("PUT", "config", {"Kind": kind, **({} if kind == "mesh" else {"Name": name}), **fields})
    ids = ("web-$-sidecar-proxy", *(f"{kind}-$" for kind in _GATEWAYS))
    streams = [_connect_envoy(churn, churn.agent, id, churn.agent.name) for id in ids]
    streams.append(_connect_envoy(churn, churn.cluster["server2"], "db-$-1-proxy", "pods"))
    _connect_envoy(churn, churn.agent, "unknown-$", churn.agent.name)
    churn.cluster.until(lambda: all(stream.is_served for stream in (*streams[:3], streams[-1])), 30)
    churn.ok("POST", "discovery-chain/db-$", {"OverrideConnectTimeout": f"{churn.rounds}s"})
    churn.ok("POST", "txconsul/config/validate", {"Kind": "service-defaults", "Name": "other-$"})
    churn.fails("PUT", "config", {"Kind": "service-defaults", "Name": "db-$", "Protocol": "tcp"})
    churn.read("catalog/gateway-services/ingress-$", "health/ingress/db-$", "internal/ui/gateway-intentions/ingress-$")
    streams[0].call.transport.abortConnection()  # the other Envoys lose their registrations first
    for id in ("web-$", *ids[1:]):
        churn.ok("PUT", f"agent/service/deregister/{id}")
    churn.ok("PUT", "catalog/deregister", {"Node": "pods"})
    for kind, (name, _) in reversed(ENTRIES.items()):
        churn.ok("DELETE", f"config/{kind}/{name}")


def intentions(churn: Churn) -> None:
    """Write intentions by their names and by an ID, and ask whether a connection is allowed."""
    exact = "connect/intentions/exact?source=web-$&destination=db-$"
    intention = {"SourceName": "web-$", "DestinationName": "old-$", "Action": "deny"}
    churn.wait("connect/intentions/match?by=destination&name=db-$&cached")
    kinds = ("leaf", "intentions", "default-policy", "instances", "discovery-chain", "service-defaults")
    subscriptions = [{"Kind": kind, "Name": "db-$"} for kind in kinds]
    churn.follow("txconsul/mesh/subscribe", method="POST", body={"Subscriptions": subscriptions})
    churn.ok("PUT", exact, {"Action": "allow"})
    id = churn.ok("POST", "connect/intentions", intention)["ID"]
    churn.ok("PUT", f"connect/intentions/{id}", {**intention, "Description": "$"})
    uri = "spiffe://a.consul/ns/default/dc/dc1/svc/web-$"
    churn.ok("POST", "agent/connect/authorize", {"Target": "db-$", "ClientCertURI": uri})
    churn.ok("POST", "txconsul/mesh/report-calls", {"Service": "db-$", "Calls": [{"CallerURI": uri, "Count": 1}]})
    churn.read("txconsul/mesh/calls?destination=db-$")
    churn.ok("POST", "txconsul/mesh/calls", {"Entries": [{"Name": "db-$"}]})
    churn.ok("DELETE", exact)
    churn.ok("DELETE", f"connect/intentions/{id}")
    churn.ok(
        "PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"CSRMaxPerSecond": churn.rounds + 99}}
    )


def peerings(churn: Churn) -> None:
    """Peer with another cluster, and exchange a service in each direction. Each side dials in turn."""
    cluster, sides = churn.cluster, [churn.agent, churn.cluster["other-server1"]]
    dialer, acceptor = sides if churn.rounds % 4 < 2 else sides[::-1]
    token = churn.ok("POST", "peering/token", {"PeerName": "peer-$"}, at=acceptor)["PeeringToken"]
    churn.ok("POST", "peering/establish", {"PeerName": "peer-$", "PeeringToken": token}, at=dialer)
    exported = {"Kind": "exported-services", "Name": "default"}
    exported["Services"] = [{"Name": "web-$", "Consumers": [{"Peer": "peer-$"}]}]
    for agent in sides:
        churn.ok("PUT", "catalog/register", NODE, at=agent)
        churn.ok("PUT", "config", exported, at=agent)
    churn.wait("health/service/web-$?peer=peer-$", "peering/peer-$")
    cluster.until(lambda: churn.ok("GET", "catalog/service/web-$?peer=peer-$"), 30)
    for agent in sides:
        churn.ok("DELETE", "peering/peer-$", at=agent)
        churn.ok("DELETE", "config/exported-services/default", at=agent)
        churn.ok("PUT", "catalog/deregister", {"Node": "node-$"}, at=agent)


WORKLOADS = [proxies, intentions, peerings]
