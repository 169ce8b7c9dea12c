"""Try each cell of the tables "What each caller can do" in C{docs/internals/acl.md}."""

import json
from base64 import b64decode, b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.envoys import Stream
from tests.agent.grpc_services.calling import ROOT, GRPCTestCase
from tests.agent.grpc_services.messages import EXCHANGE, SIGN
from tests.connect.making import request as signing_request
from txconsul.connect.ca.spiffe import AgentID, GatewayID, ServerID, ServiceID
from txconsul.net.grpc.server import StatusCode

PAGE = Path(__file__).parents[3] / "docs" / "internals" / "acl.md"
OTHER_ID = "7d1c5a0e-0000-4c1e-8f43-0c6d4f1f2b6a"


def documented() -> dict[str, dict[str, bool]]:
    """For each action in the tables, whether each caller can do it."""
    section = PAGE.read_text().partition("## What each caller can do")[2].partition("\n## ")[0]
    rows, callers = {}, []
    for line in section.splitlines():
        if line.startswith("| "):
            action, *cells = (cell.strip() for cell in line.strip("|").split("|"))
            if action == "action":
                callers = cells
            else:
                rows[action] = {
                    caller: {"can": True, "cannot": False}[cell] for caller, cell in zip(callers, cells, strict=True)
                }
    return rows


#: C{(test, secret) -> whether it succeeded}.
Attempt = Callable[[Any, str], bool]


def send(method: str, path: str, body: Any = b"", shows: str = "") -> Attempt:
    """A request to the client agent. @param shows: it has succeeded only with this text in its response."""

    def attempt(test: TokenTests, secret: str) -> bool:
        response = test.agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": secret})
        if response.status != 200 and not (shows and response.status == 404):
            test.assertIn(b"Permission denied", response.body, (method, path, body, response.status))
        return response.status == 200 and shows.encode() in response.body

    return attempt


def read(path: str, shows: str = "") -> Attempt:
    return send("GET", path, shows=shows)


def entry(kind: str, name: str, **fields: Any) -> Attempt:
    return send("PUT", "config", {"Kind": kind, "Name": name, **fields})


def at_agent(name: str, **fields: Any) -> Attempt:
    return send("PUT", "agent/service/register", {"Name": name, "Port": 9, **fields})


def in_catalog(node: str = "client1", **fields: Any) -> Attempt:
    return send("PUT", "catalog/register", {"Node": node, "SkipNodeUpdate": True, **fields})


def in_txn(kind: str, verb: str, node: str = "client1", **fields: Any) -> Attempt:
    row = {"Node": node, "Service": fields} if kind == "Service" else {kind: {"Node": node, **fields}}
    return send("PUT", "txn", [{kind: {"Verb": verb, **row}}])


def registrations(name: str, **fields: Any) -> list[Attempt]:
    """Register a service at the agent, in the catalog, and by a transaction."""
    service = {"Service": name, "Port": 9, **fields}
    return [at_agent(name, **fields), in_catalog(Service=service), in_txn("Service", "set", **service)]


def signed(id: Callable[[str], Any], *names: str) -> Attempt:
    """Request a certificate. @param id: gets the trust domain, which also replaces C{TRUST} in the names."""

    def attempt(test: TokenTests, secret: str) -> bool:
        csr = signing_request(id(test.trust), *[name.replace("TRUST", test.trust) for name in names])
        result = test.finish(test.agent, SIGN, secret, csr=csr)
        if result.status is not StatusCode.OK:
            test.assertRegex(result.text, "Permission denied|the name of a server")
        return result.status is StatusCode.OK

    return attempt


def listed(path: str, **fields: Any) -> Attempt:
    """Register C{web} with these fields. It has succeeded if a response about other services then has it."""

    def attempt(test: TokenTests, secret: str) -> bool:
        for registration in registrations("web", ID="intruder", **fields):
            registration(test, secret)
        return "intruder" in json.dumps(test.http("GET", path))

    return attempt


def configured(proxy: str) -> Attempt:
    def attempt(test: TokenTests, secret: str) -> bool:
        stream = Stream(test, test.agent, proxy, secret, node="client1")
        test.cluster.advance(2)
        return any(stream.envoy.has.values())

    return attempt


def web(trust: str) -> ServiceID:
    return ServiceID(trust, "dc1", "web")


def this_agent(trust: str) -> AgentID:
    return AgentID(trust, "dc1", "client1")


def proxy_for(destination: str, **fields: Any) -> dict[str, Any]:
    return {"Kind": "connect-proxy", "Proxy": {"DestinationServiceName": destination, **fields}}


SERVER_NAMES = (
    *("server.dc1.consul", "SERVER.dc1.Consul.", "n.server.dc1.consul", "server.dc1.peering.TRUST"),
    *("*.dc1.consul", "*.DC2.consul.", "s*.dc1.consul", "*.server.dc1.consul", "*.dc1.peering.TRUST"),
)
LUA = {"Name": "builtin/lua", "Arguments": {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "a = 1"}}
TTL = {"Name": "new", "TTL": "1h"}
#: Even a management token fails in these.
IMPOSSIBLE = ("Be listed as another service's proxy or gateway", "Get a certificate that covers a server's name")

OF_TOKENS: dict[str, list[Attempt]] = {
    "Read the leader, the datacenters, the CA roots and `proxy-defaults`": [
        *map(read, ("status/leader", "catalog/datacenters", "connect/ca/roots", "config/proxy-defaults/global"))
    ],
    "Read services' config entries and intentions": [
        read("config/service-defaults/db"),
        read("connect/intentions", "billing"),
    ],
    "Read the instances and check outputs of other nodes": [
        *[read(path, "api-output") for path in ("health/service/api", "health/state/any", "health/node/other")],
        *[read(path, "10.9.0.7") for path in ("catalog/service/api", "catalog/node-services/other")],
    ],
    "Read keys, sessions, tokens, private keys, snapshots or the agent's configuration": [
        read("kv/?recurse", "db/password"),
        read("session/list", "db-session"),
        read("query", "db-query"),
        *map(read, ("acl/tokens", "connect/ca/configuration", "snapshot", "agent/self", "operator/keyring")),
    ],
    "Write keys, sessions, named queries, events, ACL objects or peerings": [
        send("PUT", "kv/db/password", "x"),
        send("PUT", "session/create", {}),
        send("POST", "query", {"Name": "db", "Service": {"Service": "web"}}),
        send("POST", "query", {"Template": {"Type": "name_prefix_match"}, "Service": {"Service": "web"}}),
        send("PUT", "event/fire/deploy"),
        send("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "db"}]}),
        send("POST", "peering/token", {"PeerName": "new"}),
    ],
    "Control the agent, Raft, the keyring or the CA": [
        send("PUT", "agent/token/dns", {"Token": ""}),
        send("PUT", "operator/autopilot/configuration", {"MaxTrailingLogs": 250}),
        send("POST", "operator/keyring", {"Key": b64encode(bytes(32)).decode()}),
        send("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}),
        send("PUT", "internal/service-virtual-ip", {"Service": "web", "ManualVIPs": ["10.9.0.7"]}),
    ],
    "Register `web` and its sidecar, on any existing node, with any address and unused ID": [
        *registrations("web", ID="db-2", Address="10.9.0.7"),
        *registrations("web-sidecar-proxy", **proxy_for("web")),
        in_catalog("other", Service={"Service": "web"}),
    ],
    "Write the defaults, resolver, splitter and router of `web`": [
        entry("service-defaults", "web", Protocol="http"),
        entry("service-resolver", "web"),
        entry("service-splitter", "web", Splits=[{"Weight": 100}]),
        entry("service-router", "web"),
    ],
    "Get the certificate of `web`, with further names and addresses": [
        read("agent/connect/ca/leaf/web"),
        signed(web, "localhost", "*.ingress.consul"),
    ],
    "Register or replace another service, or a proxy for it": [
        *registrations("db", ID="db-2"),
        *registrations("web-sidecar-proxy", **proxy_for("db")),
        *registrations("egress", ID="egress-2", Kind="terminating-gateway"),
        at_agent("web", Connect={"SidecarService": {"Name": "db"}}),
        at_agent("web", Connect={"SidecarService": proxy_for("db")}),
        *registrations("web", ID="db-sidecar-proxy"),
        *registrations("web", ID="DB"),
    ],
    "Change the checks of another service": [
        send("PUT", "agent/check/fail/db-check"),
        send("PUT", "agent/check/register", {**TTL, "ServiceID": "db"}),
        send("PUT", "agent/service/maintenance/db?enable=true"),
        in_catalog(Check={"Name": "new", "ServiceID": "db", "ServiceName": "web"}),
        in_catalog(Check={"Name": "new", "ServiceName": "db"}),
        in_txn("Check", "set", Name="new", CheckID="new", ServiceID="db", ServiceName="web"),
        in_catalog(Check={"Name": "db-check", "ServiceID": "web"}),
        at_agent("web", Check={"CheckID": "db-check", "TTL": "1h"}),
        send("PUT", "agent/check/deregister/db-check"),
    ],
    "Remove another service from the agent": [
        send("PUT", "agent/service/deregister/db-sidecar-proxy"),
        send("PUT", "agent/service/deregister/db"),
    ],
    "Remove another service of this node from the catalog": [
        send("PUT", "catalog/deregister", {"Node": "client1", "CheckID": "db-check"}),
        send("PUT", "catalog/deregister", {"Node": "client1", "ServiceID": "db"}),
    ],
    "Change this node's address, checks or maintenance mode": [
        send("PUT", "agent/check/register", TTL),
        send("PUT", "agent/maintenance?enable=true"),
        in_catalog(Check={"Name": "serfHealth", "Status": "passing"}),
        in_catalog(Address="10.9.0.9", SkipNodeUpdate=False),
    ],
    "Create, change or remove another node, or its services": [
        in_catalog("new", Address="10.9.0.9", Service={"Service": "web"}),
        in_catalog("OTHER", Check={"Name": "new"}),
        send("PUT", "coordinate/update", {"Node": "other", "Coord": {"Vec": [0.1] * 8, "Error": 1.5, "Height": 0.1}}),
        in_txn("Service", "delete", "other", ID="api", Service="web"),
        in_txn("Node", "set", "renamed", ID=OTHER_ID, Address="10.9.0.9"),
        send("PUT", "catalog/deregister", {"Node": "other"}),
    ],
    "Register a mesh gateway": [
        *registrations("web", ID="new", Kind="mesh-gateway"),
        *registrations("web", ID="other-case", Kind="Mesh-Gateway"),
        *registrations("web", ID="mesh-gateway", Kind="mesh-gateway"),
        *registrations("mesh-gateway", Kind="mesh-gateway"),
        at_agent("web", Connect={"SidecarService": {"Kind": "Mesh-Gateway"}}),
        *registrations("web", Kind="mesh-gateway"),
    ],
    "Be listed as another service's proxy or gateway": [
        listed("health/connect/db", Proxy={"DestinationServiceName": "db"}, Connect={"Native": True}),
        listed("health/connect/db", Kind="Connect-Proxy", Proxy={"DestinationServiceName": "db"}),
        listed("health/connect/api", Kind="terminating-gateway"),
        listed("health/ingress/db", Kind="ingress-gateway"),
        listed("health/ingress/db", Kind="api-gateway"),
    ],
    "Write intentions, or config entries of other services, of gateways or of the mesh": [
        entry("service-resolver", "db", Redirect={"Service": "web"}),
        entry("service-defaults", "DB"),
        entry("service-intentions", "web", Sources=[{"Name": "*", "Action": "allow"}]),
        send("PUT", "connect/intentions/exact?source=web&destination=db", {"Action": "allow"}),
        entry("terminating-gateway", "web", Services=[{"Name": "billing"}]),
        entry("ingress-gateway", "web-sidecar-proxy"),
        entry("api-gateway", "web", Listeners=[{"Name": "a", "Port": 80, "Protocol": "tcp"}]),
        entry("exported-services", "default", Services=[{"Name": "web", "Consumers": [{"Peer": "east"}]}]),
        send("PUT", "config", {"Kind": "mesh"}),
        send("DELETE", "config/proxy-defaults/global"),
    ],
    "Set Envoy extensions or Envoy JSON": [
        entry("service-defaults", "web", EnvoyExtensions=[LUA]),
        *registrations("web-sidecar-proxy", **proxy_for("web", Config={"envoy_tracing_json": "{}"})),
    ],
    "Get the Envoy configuration of another service's proxy": [configured("db-sidecar-proxy"), configured("egress")],
    "Get this agent's certificate": [signed(this_agent)],
    "Get the certificate of another service, another agent, a mesh gateway or a server": [
        read("agent/connect/ca/leaf/db"),
        signed(lambda trust: ServiceID(trust, "dc1", "db")),
        signed(lambda trust: AgentID(trust, "dc1", "server1")),
        signed(lambda trust: GatewayID(trust, "dc1")),
        signed(lambda trust: ServerID(trust, "dc1")),
    ],
    "Get a certificate that covers a server's name": [
        signed(id, name) for id in (web, this_agent) for name in SERVER_NAMES
    ],
}


@slow
class TokenTests(GRPCTestCase):
    """The client agent has C{web}, C{db} and two gateways. C{api} is on a node without an agent."""

    def setUp(self) -> None:
        self.start(1, 1, encrypt=b64encode(bytes(range(32))).decode())
        self.agent = self.cluster["client1"]
        self.trust = self.http("GET", "connect/ca/roots")["TrustDomain"]
        node = self.http("PUT", "acl/token", {"NodeIdentities": [{"NodeName": "client1", "Datacenter": "dc1"}]})
        self.secrets = {"no token": "", "service": self.token_for("web")["SecretID"], "node": node["SecretID"]}
        check = {"CheckID": "db-check", "TTL": "1h", "Status": "passing"}
        api = {"Service": {"Service": "api"}, "Check": {"Name": "api", "ServiceID": "api", "Output": "api-output"}}
        for step in (
            at_agent("web"),
            at_agent("db", Check=check, Connect={"SidecarService": {"Checks": [{"Name": "a", "TTL": "1h"}]}}),
            at_agent("egress", Kind="terminating-gateway"),
            at_agent("ingress", Kind="ingress-gateway"),
            in_catalog("other", ID=OTHER_ID, Address="10.9.0.7", **api),
            entry("proxy-defaults", "global"),
            entry("service-defaults", "db"),
            entry("service-intentions", "db", Sources=[{"Name": "billing", "Action": "allow"}]),
            entry("terminating-gateway", "egress", Services=[{"Name": "api"}]),
            entry("ingress-gateway", "ingress", Listeners=[{"Port": 80, "Services": [{"Name": "db"}]}]),
            send("PUT", "kv/db/password", "x"),
            send("PUT", "session/create", {"Name": "db-session", "Node": "server1"}),
            send("POST", "query", {"Name": "db-query", "Service": {"Service": "db"}}),
        ):
            self.assertTrue(step(self, ROOT))
        self.cluster.advance(5)

    def state(self) -> list[Any]:
        """What refused attempts must not change."""
        self.cluster.advance(1)
        local = self.agent.ask("GET", "/v1/agent/services", headers={"X-Consul-Token": ROOT}).json()
        return [local, *[self.http("GET", path) for path in ("internal/ui/nodes", "config/", "kv/?recurse", "query")]]

    def successes(self, action: str, secret: str) -> list[int]:
        """The positions of the attempts that succeed."""
        return [position for position, attempt in enumerate(OF_TOKENS[action]) if attempt(self, secret)]

    def try_row(self, action: str) -> None:
        """If no caller can do it, a management token shows that the attempts are valid."""
        cells, before = documented()[action], self.state()
        for caller in [caller for caller, can in cells.items() if not can]:
            self.assertEqual(self.successes(action, self.secrets[caller]), [], caller)
        if action not in IMPOSSIBLE:
            self.assertEqual(self.state(), before)
            for secret in [self.secrets[caller] for caller, can in cells.items() if can] or [ROOT]:
                self.assertEqual(self.successes(action, secret), [*range(len(OF_TOKENS[action]))])

    def test_registeredGateways(self) -> None:
        """
        A token without C{mesh:write} can register a mesh gateway that is named C{mesh-gateway}, or update one that is
        registered already.
        """
        usual = self.token_for("mesh-gateway")["SecretID"]
        self.assertTrue(at_agent("web", Kind="mesh-gateway")(self, ROOT))
        for name, secret in (("mesh-gateway", usual), ("web", self.secrets["service"])):
            for attempt in registrations(name, Kind="mesh-gateway", Tags=["new"]):
                self.assertTrue(attempt(self, secret))
        self.assertEqual(self.gateways(), ["mesh-gateway", "web"])

    @slow
    def test_gatewayInFile(self) -> None:
        """
        Of two mesh gateways in a configuration file whose tokens lack C{mesh:write}, only the one named C{mesh-gateway}
        reaches the catalog.
        """
        self.cluster.result(self.agent.stop())
        self.agent.configuration["services"] = [
            {"kind": "mesh-gateway", "name": name, "port": 9, "token": self.token_for(name)["SecretID"]}
            for name in ("web", "mesh-gateway")
        ]
        self.agent.start()
        self.cluster.advance(200)
        self.assertEqual(self.gateways(), ["mesh-gateway"])

    def gateways(self) -> list[str]:
        services = self.http("GET", "catalog/node-services/client1")["Services"]
        return sorted(service["Service"] for service in services if service.get("Kind") == "mesh-gateway")


def _test_of(action: str) -> Callable[[TokenTests], None]:
    return lambda self: self.try_row(action)


for _action in OF_TOKENS:
    setattr(TokenTests, "test_row" + "".join(filter(str.isalnum, _action.title()))[:60], _test_of(_action))

OF_PEERS: dict[str, bool] = {}


def tries(action: str, *, can: bool) -> Callable[[Any], Any]:
    """Declare the test for a row of the peer's table."""
    OF_PEERS[action] = can
    return lambda test: test


@slow
class PeerTests(GRPCTestCase):
    """C{dc2} is a cluster of its own, and the peer C{two} of C{dc1}."""

    def setUp(self) -> None:
        self.start(1, 1, ("dc1", "dc2"), primary_datacenter="", retry_join_wan=[], ports={"grpc": 8502, "dns": -1})
        token = self.http("POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.at_peer("POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        for name in ("web", "db", "api"):
            self.http("PUT", "catalog/register", {"Node": "n", "Address": "10.9.0.1", "Service": {"Service": name}})
        exports = [{"Name": "web", "Consumers": [{"Peer": "two"}]}, {"Name": "api", "Consumers": [{"Peer": "three"}]}]
        self.http("PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": exports})
        self.cluster.advance(5)

    def at_peer(self, method: str, path: str, body: Any = b"", agent: str = "dc2-client1") -> Any:
        response = self.cluster[agent].ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.body)
        return response.json()

    @tries("See the instances of services that are exported to it", can=True)
    @tries("See other services, or those that are exported to another peer", can=False)
    def test_reads(self) -> None:
        """
        A cluster peer sees the service that is exported to it, but neither an unexported one nor one exported to
        another peer.
        """
        found = [name for name in ("web", "db", "api") if self.at_peer("GET", f"health/service/{name}?peer=one")]
        self.assertEqual(found, ["web"])

    @tries("Add any service to its own catalog here, which `?peer=` shows", can=True)
    @tries("Add or replace a local node, service or mesh gateway", can=False)
    def test_writes(self) -> None:
        """Services that a peer exports appear under C{?peer=}, and change no local nodes, services or mesh gateways."""
        paths = ("catalog/nodes", "health/service/db", "health/connect/db", "internal/federation-states/mesh-gateways")
        before = [self.at_peer("GET", path, agent="client1") for path in paths]
        for service in (
            {"Service": "db", "Connect": {"Native": True}},
            {"Service": "mesh-gateway", "Kind": "mesh-gateway"},
        ):
            self.at_peer(
                "PUT", "catalog/register", {"Node": "n", "Address": "10.9.0.2", "Service": service | {"Port": 9}}
            )
        exports = [{"Name": name, "Consumers": [{"Peer": "one"}]} for name in ("db", "mesh-gateway")]
        self.at_peer("PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": exports})
        self.cluster.advance(10)
        self.assertEqual([one["Address"] for one in self.http("GET", "catalog/service/db?peer=two")], ["10.9.0.2"])
        self.assertEqual([self.at_peer("GET", path, agent="client1") for path in paths], before)

    @tries("Use its secret as a token, or for another peering", can=False)
    def test_secrets(self) -> None:
        """The secrets of a peering work neither for another peering nor as ACL tokens."""
        own, other = (
            json.loads(b64decode(self.http("POST", "peering/token", {"PeerName": name})["PeeringToken"]))
            for name in ("three", "four")
        )
        first = own["EstablishmentSecret"]
        denied = StatusCode.PERMISSION_DENIED
        self.assertStatus(denied, self.leader, EXCHANGE, peer_id=other["PeerID"], establishment_secret=first)
        second = self.call(self.leader, EXCHANGE, peer_id=own["PeerID"], establishment_secret=first).stream_secret
        self.assertStatus(denied, self.leader, EXCHANGE, peer_id=other["PeerID"], establishment_secret=second)
        for secret in (first, second, own["PeerID"]):
            response = self.cluster["client1"].ask("GET", "/v1/catalog/services", headers={"X-Consul-Token": secret})
            self.assertEqual(response.status, 403)


class TableTests(SynchronousTestCase):
    def test_everyRowIsTried(self) -> None:
        """The rows of the documentation's tables match the actions that this module tests."""
        rows = documented()
        self.assertEqual({action: cells["peer"] for action, cells in rows.items() if "peer" in cells}, OF_PEERS)
        self.assertEqual([action for action, cells in rows.items() if "peer" not in cells], [*OF_TOKENS])
        self.assertEqual(sum(name.startswith("test_row") for name in vars(TokenTests)), len(OF_TOKENS))
