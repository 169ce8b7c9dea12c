"""What the agents of one datacenter get from another: WAN addresses, and sessions."""

from ipaddress import ip_address

from twisted.internet.protocol import DatagramProtocol

from tests import slow
from tests.api.dns.asking import question
from tests.clusters import MemoryClusterTestCase
from txconsul.api.dns.message import AAAA, CNAME, SRV, A, decode, format_name
from txconsul.connect.gateway_instances import host_and_port
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.codec import json
from txconsul.testing import MemoryCluster

NODE_WAN, PRIVATE, PUBLIC, PUBLIC_6 = "198.51.100.1", "10.1.7.5", "203.0.113.5", "2001:db8::5"


def tags(**addresses):
    """The tagged addresses of a registration."""
    return {"TaggedAddresses": {tag: {"Address": host, "Port": port} for tag, (host, port) in addresses.items()}}


#: By service: what differs from a registration at C{PRIVATE} and port 80, and where another datacenter reaches it.
INSTANCES = {
    "untagged": ({}, (PRIVATE, 80)),
    "of-node": ({"Address": ""}, (NODE_WAN, 80)),
    "wan": (tags(wan=(PUBLIC, 8080)), (PUBLIC, 8080)),
    "no-port": (tags(wan=(PUBLIC, 0)), (PUBLIC, 80)),
    "only-port": (tags(wan=("", 8080)), (NODE_WAN, 8080)),
    "empty-tag": (tags(wan=("", 0)), (PRIVATE, 80)),
    "same-host": (tags(wan=(PRIVATE, 8080)), (PRIVATE, 8080)),
    "no-address": ({"Address": "", **tags(wan=(PUBLIC, 8080))}, (PUBLIC, 8080)),
    "host-name": (tags(wan=("shop.example.com", 8080)), ("shop.example.com", 8080)),
    "public-v6": (tags(wan=(PUBLIC_6, 8080)), (PUBLIC_6, 8080)),
    "private-v6": ({"Address": "fd00::5", **tags(wan=(PUBLIC, 8080))}, (PUBLIC, 8080)),
    "lan-tags": (tags(lan_ipv4=("10.1.7.6", 81), lan_ipv6=("fd00::5", 82), wan=(PUBLIC, 8080)), (PUBLIC, 8080)),
    "v4-tag": (tags(wan_ipv4=(PUBLIC, 8081)), (PUBLIC, 8081)),
    "v6-tag": (tags(wan_ipv6=(PUBLIC_6, 8082)), (PUBLIC_6, 8082)),
    "two-tags": (tags(wan=("203.0.113.9", 8080), wan_ipv4=(PUBLIC, 8081)), (PUBLIC, 8081)),
    "named-ports": (
        {"Port": 0, "Ports": [{"Name": "http", "Port": 80, "Default": True}], **tags(wan=(PUBLIC, 8080))},
        (PUBLIC, 8080),
    ),
}
#: Proxies use only the tag C{wan}, as Consul's do.
FOR_PROXIES = {"v4-tag": (PRIVATE, 80), "v6-tag": (PRIVATE, 80), "two-tags": ("203.0.113.9", 8080)}


def place(node, service):
    """Where a client connects to, by the JSON of a node and a service."""
    assert all(named["Port"] == service["Port"] for named in service.get("Ports", ())), service
    return service["Address"] or node["Address"], service["Port"]


def of_health(rows, name):
    """The place of the only instance in a list with checks."""
    (row,) = rows
    return place(row["Node"], row["Service"])


def of_catalog(rows, name):
    """The place of the only instance in a list of the catalog."""
    (row,) = rows
    return place(row, {key.removeprefix("Service"): row[key] for key in row if key.startswith("Service")})


ROUTES = {
    "health/service/{}?dc=dc2": of_health,
    "health/service/{}?dc=dc2&cached": of_health,
    "health/service/{}?dc=dc2&index=1": of_health,
    "health/service/{}?dc=dc2&merge-central-config": of_health,
    "health/connect/{}?dc=dc2": of_health,
    "health/connect/{}?dc=dc2&index=1": of_health,
    "catalog/service/{}?dc=dc2": of_catalog,
    "catalog/service/{}?dc=dc2&cached": of_catalog,
    "catalog/connect/{}?dc=dc2": of_catalog,
    "catalog/node/dc2-client1?dc=dc2": lambda body, name: place(body["Node"], body["Services"][name]),
    "catalog/node-services/dc2-client1?dc=dc2": lambda body, name: place(
        body["Node"], next(service for service in body["Services"] if service["ID"] == name)
    ),
    "query/{}/execute?dc=dc2": lambda body, name: of_health(body["Nodes"], name),
    "query/{}/execute": lambda body, name: of_health(body["Nodes"], name),  # by failover
    "query/{}/execute?cached": lambda body, name: of_health(body["Nodes"], name),
}
NAMES = ("{}.service.dc2", "_{}._tcp.service.dc2", "{}.connect.dc2", "{}.query.dc2", "{}.query")


class TwoDatacentersTestCase(MemoryClusterTestCase):
    """Each has a server and a client agent."""

    def setUp(self):
        keys = {"translate_wan_addrs": True, "primary_datacenter": "dc1", "ports": {"dns": 8600}}
        self.cluster = cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"), configuration=keys)
        self.near, self.far = cluster["client1"], cluster["dc2-client1"]
        self.far.configuration["advertise_addr_wan"] = NODE_WAN
        self.addCleanup(cluster.stop)
        cluster.start().advance(10)


class WANAddressTests(TwoDatacentersTestCase):
    """The address and the port of an instance belong together."""

    def register(self, name, fields):
        """Register a service at the client agent of dc2, which adds tagged addresses of its own."""
        self.ask(self.far, "PUT", "agent/service/register", {"Name": name, "Address": PRIVATE, "Port": 80, **fields})

    def resolve(self, agent, name, kind):
        """Return the response to a DNS query."""
        responses, udp = [], DatagramProtocol()
        udp.datagramReceived = lambda data, address: responses.append(data)
        port = self.cluster.result(self.cluster.client.datagrams("udp:0", udp))
        udp.transport.write(question(f"{name}.consul", kind), (agent.address, 8600))
        self.cluster.until(lambda: bool(responses), 5)
        port.stopListening()
        return decode(responses[0])

    def hosts(self, records):
        """The addresses and the targets of aliases."""
        addresses = [str(ip_address(record.data[0])) for record in records if record.type in (A, AAAA)]
        return addresses + [format_name(record.data[0]).rstrip(".") for record in records if record.type == CNAME]

    def assertResolves(self, agent, name, expected):
        """The SRV record has this address and port, and a query for the address has the same."""
        response = self.resolve(agent, name, "SRV")
        (record,) = [record for record in response.answer if record.type == SRV]
        (host,) = self.hosts(response.additional) or [format_name(record.data[1]).rstrip(".")]
        self.assertEqual((host, int.from_bytes(record.data[0][4:], "big")), expected, name)
        for kind in () if name.startswith("_") else ("AAAA" if ":" in host else "A", "ANY"):
            self.assertEqual(self.hosts(self.resolve(agent, name, kind).answer), [host], (name, kind))

    @slow
    def test_everyForm(self):
        """
        From another datacenter, all HTTP routes and DNS names give the same translated address and port for each of
        C{INSTANCES}. In the instance's own datacenter, they are not translated.
        """
        query = {"Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${name.full}"}}
        self.ask(self.far, "POST", "query", query)
        query["Service"]["Failover"] = {"Datacenters": ["dc2"]}
        self.ask(self.near, "POST", "query", query)
        for name, (fields, _) in INSTANCES.items():
            self.register(name, fields if "Ports" in fields else {"Connect": {"Native": True}, **fields})
        self.cluster.advance(5)
        for name, (fields, expected) in INSTANCES.items():
            left_out = "connect" if "Ports" in fields else "nothing"
            for agent in (self.near, self.cluster["server1"]):
                for path, read in ROUTES.items():
                    if left_out not in path:
                        self.assertEqual(read(self.ask(agent, "GET", path.format(name)), name), expected, (name, path))
                for form in NAMES:
                    if left_out not in form:
                        self.assertResolves(agent, form.format(name), expected)
            (row,) = self.ask(self.far, "GET", f"health/service/{name}")
            self.assertEqual(of_health([row], name), (fields.get("Address", PRIVATE) or self.far.address, 80))
            instance = json.from_json(CheckServiceNode, row)
            self.assertEqual(host_and_port(instance, use_wan=True), FOR_PROXIES.get(name, expected), name)

    def test_ingress(self):
        """From another datacenter, HTTP and DNS give the WAN address and port of an ingress gateway."""
        self.register("edge", {"Kind": "ingress-gateway", **tags(wan=(PUBLIC, 8080))})
        listener = {"Port": 9000, "Services": [{"Name": "shop"}]}
        self.ask(self.near, "PUT", "config", {"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]})
        self.cluster.advance(5)
        self.assertEqual(of_health(self.ask(self.near, "GET", "health/ingress/shop?dc=dc2"), ""), (PUBLIC, 8080))
        self.assertResolves(self.near, "shop.ingress.dc2", (PUBLIC, 8080))

    def test_nodeWithOtherFamily(self):
        """
        From another datacenter, a node with an IPv4 WAN address resolves only to that address, and not to its IPv6 LAN
        address.
        """
        tagged = {"lan_ipv4": "10.1.7.1", "lan_ipv6": "fd00::1", "wan": NODE_WAN}
        self.ask(self.far, "PUT", "catalog/register", {"Node": "n", "Address": "10.1.7.1", "TaggedAddresses": tagged})
        self.assertEqual(self.ask(self.near, "GET", "catalog/node/n?dc=dc2")["Node"]["Address"], NODE_WAN)
        for kind, expected in (("A", [NODE_WAN]), ("ANY", [NODE_WAN]), ("AAAA", [])):
            self.assertEqual(self.hosts(self.resolve(self.near, "n.node.dc2", kind).answer), expected)


class SessionTests(TwoDatacentersTestCase):
    """A client agent uses a session in another datacenter."""

    def test_lock(self):
        """
        A client agent creates a session in another datacenter, and keeps a lock there while it renews the session.
        """
        session = self.ask(self.near, "PUT", "session/create?dc=dc2", {"Node": "dc2-server1", "TTL": "10s"})["ID"]
        self.assertIs(self.ask(self.near, "PUT", f"kv/lock?dc=dc2&acquire={session}"), True)
        for _ in range(4):
            self.cluster.advance(8)
            self.ask(self.near, "PUT", f"session/renew/{session}?dc=dc2")
        self.assertEqual(self.ask(self.far, "GET", "kv/lock")[0]["Session"], session)
        self.assertEqual(self.ask(self.near, "GET", "session/list"), [])
        self.cluster.advance(25)
        self.assertNotIn("Session", self.ask(self.far, "GET", "kv/lock")[0])

    def test_ownNode(self):
        """
        Creating a session in another datacenter without naming a node fails, because the agent's own node is not
        registered there.
        """
        response = self.near.ask("PUT", "/v1/session/create?dc=dc2")
        self.assertEqual(response.status, 500)
        self.assertIn("Missing node registration", response.text)
