"""
One odd object harms only itself.

Each row of L{ODD} has odd but accepted writes. After them, the ordinary service C{db} changes. That must reach
the catalog, a secondary datacenter, a peer, a subscription, a sidecar, and each kind of gateway. The simulated Envoys
accept everything; C{tests/mesh} has real ones.
"""

from typing import Any

from tests import slow
from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER
from txconsul.testing import MemoryCluster

#: The path and the body of a C{PUT}.
Write = tuple[str, dict[str, Any]]

NATIVE = {"Native": True}
GATEWAYS = ("ingress-gateway", "terminating-gateway", "mesh-gateway", "api-gateway")
LARGEST = 2**63 - 1


def instance(name: str = "odd", node: dict[str, Any] | None = None, **fields: Any) -> Write:
    """Return the registration of an instance in the mesh. @param node: fields beside the service."""
    service = {"Service": name, "Port": 80, "Connect": NATIVE, **fields}
    return "catalog/register", {"Node": "odd", "Address": "10.9.0.2", "Service": service, **(node or {})}


def proxy(**fields: Any) -> Write:
    """Return the registration of a proxy of C{db}."""
    return instance("odd-proxy", Kind="connect-proxy", Connect={}, Proxy={"DestinationServiceName": "db", **fields})


def entry(kind: str, name: str = "odd", **fields: Any) -> Write:
    """Return the write of a config entry."""
    return "config", {"Kind": kind, "Name": name, **fields}


def exported(*names: str) -> Write:
    """Return the entry that exports these services and C{db}."""
    services = [{"Name": name, "Consumers": [{"Peer": "other"}]} for name in (*names, "db")]
    return entry("exported-services", "default", Services=services)


def terminating(name: str = "odd", **fields: Any) -> Write:
    """Return the entry of the terminating gateway, for a service and C{db}."""
    return entry("terminating-gateway", "terminating-gateway", Services=[{"Name": name, **fields}, {"Name": "db"}])


def ingress(name: str = "odd", port: int = 8080, **fields: Any) -> Write:
    """Return the entry of the ingress gateway, with listeners for a service and for C{db}."""
    services = {port: {"Name": name, **fields}, 8081: {"Name": "db"}}
    listeners = [{"Port": port, "Protocol": "http", "Services": [service]} for port, service in services.items()]
    return entry("ingress-gateway", "ingress-gateway", Listeners=listeners)


def route(name: str = "odd", **rule: Any) -> Write:
    """Return a route of the API gateway."""
    rules = [{"Services": [{"Name": name}], **rule}]
    return entry("http-route", name, Hostnames=[f"{name}.example"], Parents=[{"Name": "api-gateway"}], Rules=rules)


def with_number(number: int) -> dict[str, list[Write]]:
    """Return the rows that have this number in each kind of field."""
    tagged = {"wan": {"Address": "10.9.0.3", "Port": number}}
    check = {"Name": "odd", "ServiceID": "db", "ExposedPort": number, "Definition": {"OutputMaxSize": abs(number)}}
    return {
        f"port {number}": [instance(Port=number)],
        f"port {number} of another instance": [instance("db", Port=number, TaggedAddresses=tagged)],
        f"weight {number}": [instance("db", Weights={"Passing": number, "Warning": number})],
        f"check with {number}": [instance("db", {"Check": check})],
        f"proxy with {number}": [proxy(LocalServicePort=number, Config={"local_connect_timeout_ms": number})],
        f"mesh gateway with {number}": [instance("gate", Kind="mesh-gateway", Connect={}, TaggedAddresses=tagged)],
    }


#: Each row starts with these. All receivers of C{db} also get the service C{odd}.
ORDINARY = [
    entry("proxy-defaults", "global", Config={"protocol": "http"}),
    entry("api-gateway", "api-gateway", Listeners=[{"Name": "http", "Port": 80, "Protocol": "http"}]),
    *(instance(), exported("odd"), terminating(), ingress(), route(), route("db")),
]

ODD: dict[str, list[Write]] = {
    "nothing": [],
    # other letter case
    "service DB": [instance("DB")],
    "proxy of DB": [proxy(DestinationServiceName="DB")],
    "defaults of DB": [entry("service-defaults", "DB", Protocol="http")],
    "export of DB": [exported("DB")],
    "service DB and an export of *": [exported("*"), instance("DB")],
    "name of an exported proxy in capitals": [instance("DB-SIDECAR-PROXY"), exported("*")],
    "ingress gateway for DB": [ingress("DB")],
    "terminating gateway for DB": [terminating("DB")],
    "route to DB": [route(Services=[{"Name": "DB"}])],
    "node ODD": [instance("db", {"Node": "ODD"})],
    # repeats
    "repeated tags": [instance("db", Tags=["a", "a", "A"])],
    "repeated address": [instance("db", ID="one"), instance("db", ID="two")],
    "repeated export": [exported("db", "odd", "odd")],
    "repeated route": [entry("service-router", Routes=[{"Destination": {"Service": "db"}}] * 2)],
    "repeated failover": [entry("service-resolver", Failover={"*": {"Targets": [{"Service": "db"}] * 2}})],
    "repeated service of a route": [route(Services=[{"Name": "db"}] * 2)],
    "virtual address of db": [instance(TaggedAddresses={"virtual": {"Address": "240.0.0.1"}})],
    "name of an exported proxy": [instance("db-sidecar-proxy"), exported("db-sidecar-proxy")],
    # empty values
    "empty fields": [instance("db", Tags=[""], Meta={"a": ""}, TaggedAddresses={"": {}})],
    "empty values of a proxy": [proxy(Config={"": None, "a": [None, {}, []]})],
    "empty header": [instance("db", {"Check": {"Name": "odd", "Definition": {"Header": {"": None}}}})],
    "empty route": [entry("service-router", Routes=[{}]), route(Services=[])],
    "empty subset": [entry("service-resolver", DefaultSubset="a", Subsets={"a": {}})],
    # extreme numbers
    **with_number(-1),
    **with_number(2**31),
    **with_number(LARGEST),
    "long timeouts": [entry("service-resolver", ConnectTimeout="2562047h", RequestTimeout="2562047h")],
    "many retries": [entry("service-router", Routes=[{"Destination": {"NumRetries": 2**32 - 1}}])],
    "many connections": [
        entry("service-defaults", Protocol="http", MaxInboundConnections=2**62),
        ingress(MaxConnections=2**32 - 1),
    ],
    "port of the gateway itself": [ingress(port=8443)],
    "large weights of a route": [route(Services=[{"Name": name, "Weight": 2**62} for name in ("odd", "db")])],
    # what is missing
    "missing files": [terminating(CAFile="/missing/ca", CertFile="/missing/cert", KeyFile="/missing/key")],
    "missing datacenter": [exported(), entry("service-resolver", Redirect={"Datacenter": "missing"})],
    "missing peer": [entry("service-resolver", Failover={"*": {"Targets": [{"Peer": "missing"}]}})],
    "missing field in a filter": [entry("service-resolver", DefaultSubset="a", Subsets={"a": {"Filter": "No == 1"}})],
    # texts
    "odd characters": [instance("é /.%\x00?"), exported("é /.%\x00?")],
    "long name": [instance("x" * 1000), exported("x" * 1000)],
    "invalid address": [instance(Address="[ no host")],
    "socket": [instance("db", Port=0, SocketPath="/missing/socket")],
    # wildcards
    "export of *": [exported("*")],
    "ingress gateway for *": [ingress("*")],
    "intentions of *": [entry("service-intentions", "*", Sources=[{"Name": "*", "Action": "allow"}])],
    "service *": [instance("*"), exported("*")],
    "terminating gateway for *": [terminating("*")],
}


def of_db(envoy: Envoy, kind: str) -> list[Any]:
    """Return the clusters or the endpoints that an Envoy has for C{db}."""
    return [resource for name, resource in envoy.has[kind].items() if name.startswith("db.default.dc1.")]


@slow
class OddObjectTests(MeshTestCase):
    """C{dc2} is a secondary datacenter, and C{dc3} is a peer. The rows share them, since their start takes longest."""

    maxDiff = None

    def setUp(self) -> None:
        cluster = self.cluster = MemoryCluster(1, datacenters=("dc1", "dc2", "dc3"))
        cluster.add(server=False).configuration["ports"] = {"grpc": 8502}
        cluster["dc2-server1"].configuration["primary_datacenter"] = "dc1"
        cluster["dc3-server1"].configuration["retry_join_wan"] = []
        self.addCleanup(cluster.start().stop)
        cluster.advance(3)
        token = self.ask("POST", "peering/token", {"PeerName": "other"}).json()
        cluster["dc3-server1"].ask("POST", "/v1/peering/establish", {"PeerName": "first", **token})
        self.port = 1000
        self.change()
        self.put(ORDINARY)
        sidecar = {"SidecarService": {"Proxy": {"Mode": "transparent"}}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": sidecar})
        for kind in GATEWAYS:
            self.gateway(kind)
        self.calls = []
        self.envoys = {id: self.connect(id)[0] for id in ("web-sidecar-proxy", *GATEWAYS)}

    def put(self, writes: list[Write]) -> None:
        """Send writes, which must be accepted."""
        for path, body in writes:
            self.ask("PUT", path, body)

    def undo(self, writes: list[Write]) -> None:
        """Restore the ordinary objects, so that a row does not depend on earlier ones."""
        ordinary = {(body["Kind"], body["Name"]): body for path, body in ORDINARY if path == "config"}
        for kind, name in [(body["Kind"], body["Name"]) for path, body in reversed(writes) if path == "config"]:
            if (kind, name) in ordinary:
                self.ask("PUT", "config", ordinary[kind, name])
            else:
                self.ask("DELETE", f"config/{kind}/{name}")
        self.put([("catalog/deregister", {"Node": "odd"}), instance()])

    def change(self) -> None:
        """Give C{db} a new port, and a timeout of as many seconds."""
        self.port += 1
        self.put([instance("db", {"Node": "ordinary", "Address": "10.9.0.1"}, Port=self.port)])
        self.write("service-resolver", "db", ConnectTimeout=f"{self.port}s", Meta={"port": str(self.port)})

    def read(self, agent: str, path: str, field: str) -> list[Any]:
        """Return the values of a field at any depth of a response; none for an error."""
        response = self.cluster[agent].ask("GET", f"/v1/{path}")
        return found(response.json(), field) if response.status == 200 else []

    def outdated(self) -> list[str]:
        """Return the receivers that lack the last change."""
        port = self.port
        streamed = self.ask("GET", "health/connect/db?index=1")
        chains = found(self.envoys["web-sidecar-proxy"].has[LISTENER], "filter_chains")
        virtual = [chain for some in chains for chain in some if "240.0.0.1" in found(chain, "address_prefix")]
        server_names = self.read("dc3-server1", "health/connect/db?peer=first", "SNI")
        has_it = {
            "catalog": port in self.read("server1", "health/service/db", "Port"),
            "secondary": port in self.read("dc2-server1", "health/service/db?dc=dc1&cached", "Port"),
            "secondary's entry": str(port) in self.read("dc2-server1", "config/service-resolver/db", "port"),
            "peer": port in self.read("dc3-server1", "health/service/db?peer=first", "Port"),
            "peer's gateways": 8443 in self.read("dc3-server1", "health/connect/db?peer=first", "Port"),
            "peer's SNI": {name.partition(".")[0] for names in server_names for name in names} == {"db"},
            "subscription": port in found(streamed.json(), "Port"),
            "streaming": streamed.headers["x-consul-query-backend"] == "streaming",
            "virtual address": found(virtual, "route_config_name") == ["db"],
        }
        for id, envoy in self.envoys.items():
            has_it[f"{id}'s endpoints"] = port in found(of_db(envoy, ENDPOINT), "port_value")
            has_it[f"{id}'s cluster"] = f"{port}s" in found(of_db(envoy, CLUSTER), "connect_timeout")
        return [name for name, has in has_it.items() if not has]

    def test_laterChange(self) -> None:
        """Beside each odd object, a change of the ordinary service reaches all receivers within five seconds."""
        harmed = {}
        for name, writes in ODD.items():
            self.put(writes)
            self.cluster.advance(1)
            self.change()
            for _ in range(5):
                self.cluster.advance(1)
                if not (outdated := self.outdated()):
                    break
            if problems := [*outdated, *map(repr, self.flushLoggedErrors())]:
                harmed[name] = problems
            self.undo(writes)
        self.assertEqual(harmed, {})
