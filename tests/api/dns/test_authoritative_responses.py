"""The answer to each kind of question."""

from itertools import product

from twisted.trial.unittest import SynchronousTestCase

from tests.api.dns.asking import NOW, Asking, question, show
from tests.state.driving import Driven
from txconsul.api.dns.message import CLIENT_SUBNET, NOERROR, NOTIMP, NXDOMAIN, REFUSED, SERVFAIL, SRV
from txconsul.api.dns.resource_records import at_port, parse_address, service_address, weight_of
from txconsul.api.dns.settings import DNSSettings
from txconsul.door.door_context import AgentStatus
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    NodeService,
    ServiceAddress,
    ServiceConnect,
    ServicePort,
    Weights,
)
from txconsul.records.health import HealthCheck
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest

SOA = "consul. 0 SOA ns.consul."


class NodeTests(SynchronousTestCase):
    """C{NAME.node}."""

    def test_types(self) -> None:
        """
        A query for a node returns its address for A, its metadata for TXT, and both for ANY. An A response has the
        metadata as additional records. Other types get an empty answer with the SOA record.
        """
        asking = Asking(node_ttl=7)
        asking.register("n1", "10.0.0.1", node_meta={"a": "1", "RFC1035-b": "x=y", " `=": "`"})
        texts = ["n1.node.consul. 7 TXT ` ```==``", "n1.node.consul. 7 TXT a=1", "n1.node.consul. 7 TXT x=y"]
        address = "n1.node.consul. 7 A 10.0.0.1"
        message = asking.ask("n1.node.consul")
        self.assertEqual([*map(show, message.answer)], [address])
        self.assertEqual(sorted(map(show, message.additional)), texts)
        self.assertTrue(message.authoritative and message.response and message.recursion_desired)
        self.assertFalse(message.recursion_available)
        self.assertEqual(asking.answers("n1.node.dc1.consul", "TXT", udp=False)[1], "n1.node.dc1.consul. 7 TXT a=1")
        self.assertEqual(asking.answers("n1.node.consul", "ANY", udp=False), [address, *texts])
        for kind in ("AAAA", "SRV", "MX"):
            message = asking.ask("n1.node.consul", kind)
            self.assertEqual((message.rcode, message.answer), (NOERROR, []))
            self.assertEqual([show(one)[: len(SOA)] for one in message.authority], [SOA])  # so that resolvers keep it

    def test_noMetadata(self) -> None:
        """C{node_meta_txt = false} removes the metadata from answers to other questions."""
        asking = Asking(node_meta_txt=False)
        asking.register("n1", "10.0.0.1", node_meta={"a": "1"})
        self.assertEqual(asking.ask("n1.node.consul").additional, [])
        self.assertEqual(asking.answers("n1.node.consul", "TXT"), ["n1.node.consul. 0 TXT a=1"])

    def test_case(self) -> None:
        """Names are found whatever their case; the answer has the question's."""
        asking = Asking()
        asking.register("Mixed", "2001:db8::1")
        self.assertEqual(
            asking.answers("mIXED.Node.CONSUL", "AAAA"), ["mIXED.Node.CONSUL. 0 AAAA 20010db8" + "0" * 23 + "1"]
        )

    def test_absent(self) -> None:
        """Missing nodes, datacenters and peers are NXDOMAIN, with the zone's SOA record."""
        asking = Asking(soa_minimum=60)
        for name in ("n1.node.consul", "n1.node.dc2.consul", "n1.node.east.peer.consul", "x.consul"):
            message = asking.ask(name)
            self.assertEqual((message.rcode, message.answer), (NXDOMAIN, []), name)
            (soa,) = message.authority
            self.assertEqual(soa.ttl, 60)
            self.assertEqual(soa.data[2][:4], NOW.to_bytes(4, "big"))

    def test_hostName(self) -> None:
        """
        A node whose address is a host name gets a CNAME record, followed by the address if the name is in the C{consul}
        domain.
        """
        asking = Asking()
        asking.register("n1", "10.0.0.1")
        asking.register("ext", "www.example.com")
        asking.register("inner", "n1.node.consul")
        self.assertEqual(asking.answers("ext.node.consul"), ["ext.node.consul. 0 CNAME www.example.com."])
        self.assertEqual(
            asking.answers("inner.node.consul"),
            ["inner.node.consul. 0 CNAME n1.node.consul.", "n1.node.consul. 0 A 10.0.0.1"],
        )

    def test_circle(self) -> None:
        """A circle of CNAME records is not followed for ever."""
        asking = Asking()
        asking.register("a", "b.node.consul")
        asking.register("b", "a.node.consul")
        self.assertLessEqual(len(asking.answers("a.node.consul")), 5)

    def test_tagged(self) -> None:
        """A node with a tagged IPv6 address returns it for AAAA queries, and its ordinary address for A queries."""
        asking = Asking()
        asking.register("n1", "10.0.0.1", tagged_addresses={"lan_ipv6": "2001:db8::1", "wan": "192.0.2.1"})
        self.assertEqual(asking.answers("n1.node.consul"), ["n1.node.consul. 0 A 10.0.0.1"])
        self.assertIn("AAAA 20010db8", asking.answers("n1.node.consul", "AAAA")[0])

    def test_noLeader(self) -> None:
        """Without a leader, and without C{allow_stale}, the answer is an error after the hold timeout."""
        asking = Asking(allow_stale=False)
        asking.served.context.status = AgentStatus("dc1", True, False, False, False)
        sent = asking.send(b"\0\7\1\0\0\1\0\0\0\0\0\0\2n1\4node\6consul\0\0\1\0\1")
        self.assertEqual(sent, [])
        asking.served.clock.advance(8)
        self.assertEqual(sent[0][3] & 15, SERVFAIL)


class ServiceTests(SynchronousTestCase):
    """C{NAME.service}."""

    def test_addresses(self) -> None:
        """
        A service query returns each instance's address, or else its node's, without duplicates. AAAA, MX and TXT
        queries get an empty answer with the SOA record.
        """
        asking = Asking(service_ttl={"web": 9})
        asking.service("n1", "10.0.0.1", "web")
        asking.service("n2", "10.0.0.2", "web", address="10.9.0.2")
        asking.service("n3", "10.0.0.3", "web", address="10.9.0.2")
        found = ["web.service.consul. 9 A 10.0.0.1", "web.service.consul. 9 A 10.9.0.2"]
        for kind in ("A", "ANY"):
            self.assertEqual(asking.answers("web.service.consul", kind), found)
        for kind in ("AAAA", "MX", "TXT"):
            message = asking.ask("web.service.consul", kind)
            self.assertEqual((message.rcode, message.answer), (NOERROR, []))
            self.assertEqual([*map(show, message.authority)], [SOA])

    def test_srv(self) -> None:
        """
        An SRV response has the port, weight and target of each instance, and their addresses and node metadata as
        additional records.
        """
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web", 8001)
        asking.register("n1", "10.0.0.1", node_meta={"a": "1"})
        asking.service("n2", "10.0.0.2", "web", 8002, address="10.9.0.2", weights=Weights(passing=5, warning=2))
        asking.service("n3", "10.0.0.3", "web", 8003, "warning", weights=Weights(passing=5, warning=2))
        message = asking.ask("_web._tcp.consul", "SRV")
        self.assertEqual(
            sorted(map(show, message.answer)),
            [
                "_web._tcp.consul. 0 SRV 1 1 8001 n1.node.dc1.consul.",
                "_web._tcp.consul. 0 SRV 1 2 8003 n3.node.dc1.consul.",
                "_web._tcp.consul. 0 SRV 1 5 8002 0a090002.addr.dc1.consul.",
            ],
        )
        self.assertEqual(
            sorted(map(show, message.additional)),
            [
                "0a090002.addr.dc1.consul. 0 A 10.9.0.2",
                "n1.node.dc1.consul. 0 A 10.0.0.1",
                "n1.node.dc1.consul. 0 TXT a=1",
                "n3.node.dc1.consul. 0 A 10.0.0.3",
            ],
        )

    def test_ports(self) -> None:
        """
        C{PORT.port.SERVICE.service} returns only the instances with that named port, or NXDOMAIN if none has it. A
        plain SRV query returns the default ports.
        """
        asking = Asking(translate_wan_addrs=True)
        ports = (ServicePort(name="http", port=8080, default=True), ServicePort(name="Metrics", port=9102))
        asking.service("n1", "10.0.0.1", "web", 0, ports=ports)
        asking.service("n2", "10.0.0.2", "web", 80)
        answer = "metrics.port.web.service.consul. 0 SRV 1 1 9102 n1.node.dc1.consul."
        self.assertEqual(asking.answers("metrics.port.web.service.consul", "SRV"), [answer])
        self.assertEqual(asking.answers("http.port.web.service.consul"), ["http.port.web.service.consul. 0 A 10.0.0.1"])
        self.assertEqual(
            asking.answers("web.service.consul", "SRV"),
            [
                f"web.service.consul. 0 SRV 1 1 {port} {node}.node.dc1.consul."
                for port, node in ((80, "n2"), (8080, "n1"))
            ],
        )
        self.assertEqual(asking.ask("grpc.port.web.service.consul", "SRV").rcode, NXDOMAIN)

    def test_portAfterService(self) -> None:
        """The port may follow the service, also with a tag, a datacenter, or the name of a kind of lookup."""
        asking = Asking()
        ports = (ServicePort(name="http", port=8080, default=True), ServicePort(name="query", port=9102))
        asking.service("n1", "10.0.0.1", "web", 0, ports=ports, tags=("v1",))
        for name in ("web.service.query.port", "v1.web.service.Query.port.dc1", "_web._tcp.service.query.port.dc1.dc"):
            answer = f"{name}.consul. 0 SRV 1 1 9102 n1.node.dc1.consul."
            self.assertEqual(asking.answers(f"{name}.consul", "SRV"), [answer])
        for name in ("web.service.grpc.port", "v2.web.service.http.port", "web.service.http.port.dc2"):
            self.assertEqual(asking.ask(f"{name}.consul", "SRV").rcode, NXDOMAIN)

    def test_portsFarAway(self) -> None:
        """
        For another datacenter, the port of the WAN address replaces only the default port, and other named ports stay.
        """
        ports = (ServicePort(name="http", port=8080, default=True), ServicePort(name="metrics", port=9102))
        tagged = {"wan": ServiceAddress(address="192.0.2.7", port=443)}
        service = NodeService(service="web", port=8080, ports=ports, tagged_addresses=tagged)
        settings = DNSSettings(datacenter="dc2", translate_wan_addrs=True)
        for name, port in (("http", 443), ("metrics", 9102)):
            (found,) = at_port([CheckServiceNode(service=service)], name)
            assert found.service is not None
            self.assertEqual(service_address(settings, found.service, "dc1", SRV), ("192.0.2.7", port))

    def test_weights(self) -> None:
        """
        An instance's weight is that of its worst check status: 0 in maintenance mode, and 1 for an unknown status.
        """
        checks = {"": "passing", "w": "warning", "u": "unknown", "_node_maintenance": "passing"}
        for ids, wanted in (
            (["", "w"], 2),
            (["w", "u"], 1),
            (["", "_node_maintenance"], 0),
            (["_node_maintenance", "u"], 1),
            (["_node_maintenance_not"], 5),
            ([], 5),
        ):
            instance = CheckServiceNode(
                service=NodeService(service="web", weights=Weights(passing=5, warning=2)),
                checks=tuple([HealthCheck(check_id=id, status=checks.get(id, "passing")) for id in ids]),
            )
            self.assertEqual(weight_of(instance), wanted, ids)

    def test_health(self) -> None:
        """Critical instances are left out. With C{only_passing}, so are those with a warning."""
        for only_passing, wanted in ((False, 2), (True, 1)):
            asking = Asking(only_passing=only_passing)
            for number, status in enumerate(("passing", "warning", "critical")):
                asking.service(f"n{number}", f"10.0.0.{number}", "web", 80, status)
            self.assertEqual(len(asking.answers("web.service.consul")), wanted)

    def test_tags(self) -> None:
        """
        C{TAG.SERVICE} and C{_SERVICE._TAG} return only instances with that tag, in any letter case. C{_tcp} means no
        tag.
        """
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web", tags=("V1.2",))
        asking.service("n2", "10.0.0.2", "web")
        self.assertEqual(len(asking.answers("v1.2.web.service.consul")), 1)
        self.assertEqual(len(asking.answers("_web._tcp.service.consul", "SRV")), 2)
        self.assertEqual(asking.ask("_web._v2.service.consul", "SRV").rcode, NXDOMAIN)

    def test_external(self) -> None:
        """There is a CNAME record only if no instance has an address."""
        asking = Asking()
        asking.service("ext", "www.example.com", "web")
        self.assertEqual(asking.answers("web.service.consul"), ["web.service.consul. 0 CNAME www.example.com."])
        self.assertEqual(
            asking.answers("web.service.consul", "SRV"), ["web.service.consul. 0 SRV 1 1 80 www.example.com."]
        )
        asking.service("n1", "10.0.0.1", "web")
        self.assertEqual(asking.answers("web.service.consul"), ["web.service.consul. 0 A 10.0.0.1"])

    def test_ownName(self) -> None:
        """If an instance's address is the service's own DNS name, the answer has the address of its node."""
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web", address="Web.service.consul")
        self.assertEqual(asking.answers("web.service.consul"), ["web.service.consul. 0 A 10.0.0.1"])

    def test_tagged(self) -> None:
        """
        An instance with tagged IPv4 and IPv6 addresses returns the first for A queries and the second for AAAA queries.
        """
        asking = Asking()
        tagged = {"lan_ipv4": ServiceAddress("10.9.0.1", 81), "lan_ipv6": ServiceAddress("2001:db8::9", 82)}
        asking.service("n1", "10.0.0.1", "web", tagged_addresses=tagged)
        self.assertEqual(asking.answers("web.service.consul"), ["web.service.consul. 0 A 10.9.0.1"])
        self.assertIn("AAAA 20010db8", asking.answers("web.service.consul", "AAAA")[0])

    def test_unspeakable(self) -> None:
        """An instance with a name that is invalid in DNS is left out. The others are not."""
        asking = Asking()
        asking.service("a" * 70, "10.0.0.1", "web")
        asking.service("b..c", "bad..name", "web")
        asking.service("n1", "10.0.0.3", "web")
        self.assertEqual(
            asking.answers("web.service.consul", "SRV"), ["web.service.consul. 0 SRV 1 1 80 n1.node.dc1.consul."]
        )

    def test_limit(self) -> None:
        """C{a_record_limit} bounds addresses over TCP too, and not SRV."""
        asking = Asking(a_record_limit=2)
        for number in range(5):
            asking.service(f"n{number}", f"10.0.0.{number}", "web")
        self.assertEqual(len(asking.answers("web.service.consul", udp=False)), 2)
        self.assertEqual(len(asking.answers("web.service.consul", "SRV", udp=False)), 5)

    def test_mesh(self) -> None:
        """C{connect} returns proxies and native instances. Labels before the name, and a peer, do not matter."""
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web", port=80)
        config = ConnectProxyConfig(destination_service_name="web")
        asking.service("n2", "10.0.0.2", "side", port=21000, kind="connect-proxy", proxy=config)
        asking.service("n3", "10.0.0.3", "own", port=9000, connect=ServiceConnect(native=True))
        self.assertEqual(
            asking.answers("web.connect.consul", "SRV"), ["web.connect.consul. 0 SRV 1 1 21000 n2.node.dc1.consul."]
        )
        for name in ("web.connect.consul", "tag.web.connect.dc1.consul", "web.connect.east.peer.consul"):
            self.assertEqual(asking.answers(name), [f"{name}. 0 A 10.0.0.2"])
        self.assertEqual(asking.answers("own.connect.consul"), ["own.connect.consul. 0 A 10.0.0.3"])
        for name in ("side.connect.consul", "web.connect.dc2.consul", "web.service.east.peer.consul"):
            self.assertEqual(asking.ask(name).rcode, NXDOMAIN)
        asking.deregister("n2")
        self.assertEqual(asking.ask("web.connect.consul").rcode, NXDOMAIN)

    def test_peers(self) -> None:
        """
        Imported instances have names that resolve to them. With C{translate_wan_addrs}, they have WAN addresses,
        whatever the name of their datacenter is.
        """
        asking = Asking(translate_wan_addrs=True)
        driven = Driven(asking.served.machine)
        wan = {"wan": ServiceAddress(address="192.0.2.7", port=443)}
        for id, more in {"plain": {}, "outside": {"address": "10.1.1.1", "tagged_addresses": wan}}.items():
            service = NodeService(id=id, service=id, port=80, peer_name="east", **more)
            driven.register("n1", address="10.0.0.9", datacenter="dc1", peer_name="east", service=service)
        name, node = "plain.service.east.peer.consul", "n1.node.east.peer.consul"
        message = asking.ask(name, "SRV")
        self.assertEqual([*map(show, message.answer)], [f"{name}. 0 SRV 1 1 80 {node}."])
        self.assertEqual([*map(show, message.additional)], [f"{node}. 0 A 10.0.0.9"])
        self.assertEqual(asking.answers(node), [f"{node}. 0 A 10.0.0.9"])
        self.assertEqual(asking.ask("n1.node.west.peer.consul").rcode, NXDOMAIN)
        self.assertEqual(asking.ask("n1.node.consul").rcode, NXDOMAIN)
        (answer,) = asking.answers("outside.service.east.peer.consul", "SRV")
        self.assertIn(" SRV 1 1 443 c0000207.addr.consul.", answer)
        self.assertEqual([*asking.served.store.tables.imported], ["east"], "a name that was only asked for is kept")

    def test_nothingOfTheKind(self) -> None:
        """Without an ingress gateway or a prepared query, the name does not exist."""
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web")
        for kind in ("ingress", "query"):
            self.assertEqual(asking.ask(f"web.{kind}.consul").rcode, NXDOMAIN)

    def test_virtual(self) -> None:
        """
        C{SERVICE.virtual} returns the virtual IP once the service is in the mesh, even for an SRV query. A name without
        a virtual IP gets an empty answer, not NXDOMAIN.
        """
        asking = Asking()
        entry = SystemMetadataEntry(key="virtual-ips", value="true")
        asking.served.call("SystemMetadata.Apply", SystemMetadataRequest(datacenter="dc1", op="upsert", entry=entry))
        self.assertEqual(asking.answers("web.virtual.consul", "SRV"), [])
        asking.service("n1", "10.0.0.1", "web", connect=ServiceConnect(native=True))
        self.assertEqual(asking.answers("web.virtual.consul", "SRV"), ["web.virtual.consul. 0 A 240.0.0.1"])
        self.assertEqual([asking.answers("web.virtual.consul", kind) for kind in ("TXT", "MX")], [[], []])
        for name in ("none.virtual.consul", "web.virtual.dc1.consul", "web.virtual.east.peer.consul"):
            self.assertEqual((asking.ask(name).rcode, asking.answers(name)), (NOERROR, []))


class ZoneTests(SynchronousTestCase):
    """The zone itself, and what is outside."""

    def test_servers(self) -> None:
        """Responses for NS and SOA have up to three servers with their addresses."""
        asking = Asking(node_ttl=4)
        for number in range(5):
            asking.service(f"S{number}", f"10.0.0.{number}", "consul", 8300)
        message = asking.ask("consul", "NS")
        self.assertEqual((len(message.answer), len(message.additional)), (3, 3))
        self.assertTrue(show(message.answer[0]).startswith("consul. 4 NS s"))
        message = asking.ask("x.Consul", "SOA")
        self.assertEqual([*map(show, message.answer)], [SOA])
        self.assertEqual({one.name for one in message.authority}, {(b"Consul",)})

    def test_dottedServer(self) -> None:
        """A server with dots in its name is a name server, unless the name is not a valid host name."""
        asking = Asking()
        for number, name in enumerate(("s1.example.test", "s2..test", "s_3.test")):
            asking.service(name, f"10.0.0.{number}", "consul", 8300)
        host = "s1.example.test.node.dc1.consul."
        self.assertEqual(asking.answers("consul", "NS"), [f"consul. 0 NS {host}"])
        self.assertEqual(asking.answers(host.rstrip(".")), [f"{host} 0 A 10.0.0.0"])

    def test_transfer(self) -> None:
        """A request for a zone transfer (AXFR) gets NOTIMP."""
        self.assertEqual(Asking().ask("consul", "AXFR").rcode, NOTIMP)

    def test_domains(self) -> None:
        """The names in an answer have the domain of the question."""
        asking = Asking(domain="Corp.Internal", alternative="alt.test.")
        asking.service("n1", "10.0.0.1", "web")
        for domain in ("corp.internal", "ALT.test"):
            self.assertEqual(
                asking.answers(f"web.service.{domain}", "SRV"),
                [f"web.service.{domain}. 0 SRV 1 1 80 n1.node.dc1.{domain}."],
            )
        self.assertEqual(show(asking.ask("x.alt.test").authority[0]), "alt.test. 0 SOA ns.alt.test.")

    def test_outside(self) -> None:
        """Names of other domains are refused without recursors."""
        for name in ("www.example.com", "xconsul", "."):
            message = Asking().ask(name, size=1232)
            self.assertEqual((message.rcode, message.authoritative), (REFUSED, False))
            self.assertIsNotNone(message.edns())

    def test_addresses(self) -> None:
        """C{HEX.addr} is an address. For other types it is an additional record."""
        asking = Asking(node_ttl=3)
        self.assertEqual(asking.answers("0A000001.ADDR.dc9.consul"), ["0a000001.addr.dc9.consul. 3 A 10.0.0.1"])
        message = asking.ask("0a000001.addr.consul", "AAAA")
        self.assertEqual((message.answer, len(message.additional)), ([], 1))
        self.assertEqual(asking.ask("0a0000.addr.consul").rcode, NXDOMAIN)

    def test_addressAsFromRecords(self) -> None:
        """The response for C{HEX.addr} is the same whether it is joined from bytes or made from records."""
        for settings in ({}, {"disable_compression": True, "node_ttl": 3, "recursors": (("10.0.0.53", 53),)}):
            joined, made = Asking(**settings), Asking(**settings)
            made.server._responder.encoded_address = lambda question, lookup: None
            names = (
                "0a000001.addr.dc1.consul",
                "0A000001.addr.dc1.Consul",
                "0B000001.addr.consul",
                "0b000001.addr.consul",
                f"{'0f' * 16}.addr.consul",
            )
            for name, kind, size, udp in product(names, ("A", "AAAA", "ANY"), (None, 1232), (True, False)):
                packet = question(name, kind, size)
                self.assertEqual(joined.send(packet, udp), made.send(packet, udp), (name, kind, size, udp))


class ParentTests(SynchronousTestCase):
    """Names that have names below them."""

    def setUp(self) -> None:
        """Register names with dots, and a named port."""
        self.asking = Asking(alternative="alt.test")
        ports = (ServicePort(name="http", port=8080, default=True),)
        self.asking.service("ip-1.ec2.internal", "10.0.0.1", "web", 0, ports=ports, tags=("v1.2.3",))
        self.asking.service("n2", "2001:db8::1", "db")

    def test_exist(self) -> None:
        """Each name on the way down to a record exists, as a resolver with QNAME minimisation asks for them."""
        names = [
            *("web.service.dc1", "web.service.dc1.dc", "v1.2.3.web.service", "http.port.web.service.dc1"),
            *("web.service.http.port", "web.service.http.port.dc1", "_web._tcp", "_web._tcp.service.dc1"),
            *("_web._tcp.dc1", "ip-1.ec2.internal.node.dc1", "0a000001.addr.dc1"),
        ]
        for name, kind in (
            *[
                (f"{name}.{domain}", "SRV" if "_" in name else "A")
                for name in names
                for domain in ("consul", "alt.test")
            ],
            ("1.0.0.10.in-addr.arpa", "PTR"),
            ("1." + "0." * 23 + "8.b.d.0.1.0.0.2.ip6.arpa", "PTR"),
        ):
            self.assertNotEqual(self.asking.answers(name, kind), [], name)
            parent = name
            while parent not in ("", "test"):
                self.assertEqual(self.asking.ask(parent).rcode, NOERROR, parent)
                parent = parent.partition(".")[2]

    def test_noRecords(self) -> None:
        """A name that only has names below it gets no records, and the SOA record of its own domain."""
        for name in ("", "service.", "query.", "connect.", "ingress.", "virtual.east.", "peer.", "node.east.peer."):
            for domain in ("consul", "ALT.test"):
                message = self.asking.ask(name + domain)
                self.assertEqual((message.rcode, message.answer), (NOERROR, []), name)
                self.assertEqual([show(one).split()[0] for one in message.authority], [domain.lower() + "."])

    def test_absent(self) -> None:
        """Similar names with nothing below them do not exist."""
        for name in (
            *("dc2", "service.dc2", "dc2.dc", "none.service", "_none._tcp", "2.web.service", "3.db.service"),
            *("port.db.service", "ec2.node", "ternal.node", "internal.query", "a.b.c"),
        ):
            self.assertEqual(self.asking.ask(f"{name}.consul").rcode, NXDOMAIN, name)

    def test_notStale(self) -> None:
        """
        The parent of a dotted node name or tag gets NXDOMAIN once that is deregistered, and exists again with a new
        one.
        """
        self.asking.deregister("ip-1.ec2.internal")
        for name in ("internal.node.consul", "3.web.service.consul"):
            self.assertEqual(self.asking.ask(name).rcode, NXDOMAIN)
        self.asking.service("other.internal", "10.0.0.1", "web", tags=("2.3",))
        for name in ("internal.node.consul", "3.web.service.consul"):
            self.assertEqual(self.asking.ask(name).rcode, NOERROR)


class TTLTests(SynchronousTestCase):
    """Each record has the TTL of the node or service that it is about."""

    def test_kinds(self) -> None:
        """PTR records and virtual addresses get the configured TTLs too, whatever the letter case of the setting is."""
        asking = Asking(node_ttl=7, service_ttl={"Web": 9, "DB*": 11})
        entry = SystemMetadataEntry(key="virtual-ips", value="true")
        asking.served.call("SystemMetadata.Apply", SystemMetadataRequest(datacenter="dc1", op="upsert", entry=entry))
        for number, name in enumerate(("Web", "db1", "other")):
            asking.service("n1", "10.0.0.1", name, address=f"10.9.0.{number}", connect=ServiceConnect(native=True))
        ttls = {"1.0.0.10.in-addr.arpa": 7, "0.0.9.10.in-addr.arpa": 9, "2.0.9.10.in-addr.arpa": 0}
        ttls |= {"web.service.consul": 9, "db1.connect.consul": 11, "db1.virtual.consul": 11, "other.virtual.consul": 7}
        self.assertEqual({name: asking.ask(name).answer[0].ttl for name in ttls}, ttls)


class NamelessTests(SynchronousTestCase):
    """Names that have the form of a service's, and no name in it."""

    def test_service(self) -> None:
        """
        An SRV query with an empty service name gets SERVFAIL without an SOA record, so that it is not cached as
        missing.
        """
        message = Asking().ask("_._tcp.service.consul", "SRV")
        self.assertEqual((message.rcode, message.authority), (SERVFAIL, []))


class ReverseTests(SynchronousTestCase):
    """Names of addresses."""

    def test_found(self) -> None:
        """
        A reverse lookup returns the name of the node or service with that address. If both have it, the node's name
        wins.
        """
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web", address="10.9.0.1")
        asking.register("n6", "2001:DB8::5")
        self.assertEqual(
            asking.answers("1.0.0.10.in-addr.arpa", "A"), ["1.0.0.10.in-addr.arpa. 0 PTR n1.node.dc1.consul."]
        )
        self.assertIn("PTR web.service.dc1.consul.", asking.answers("1.0.9.10.in-addr.ARPA", "PTR")[0])
        name = "5." + "0." * 23 + "8.b.d.0.1.0.0.2.ip6.arpa"
        self.assertIn("PTR n6.node.dc1.consul.", asking.answers(name, "PTR")[0])
        asking.register("n2", "10.9.0.1")
        self.assertIn("PTR n2.node.dc1.consul.", asking.answers("1.0.9.10.in-addr.ARPA", "PTR")[0])

    def test_changes(self) -> None:
        """
        If several instances share an address, a reverse lookup names the first by node name, and follows changes of the
        catalog. Tagged addresses are not found.
        """
        asking = Asking()
        tagged = {"wan": ServiceAddress("10.9.0.1", 80)}
        for node, name, address in (("n3", "c", "10.9.0.1"), ("n2", "b", "10.9.0.1"), ("n1", "a", "10.9.0.2")):
            asking.service(node, "10.0.0.1", name, address=address, tagged_addresses=tagged)
        self.assertIn("PTR b.service", asking.answers("1.0.9.10.in-addr.arpa", "PTR")[0])
        asking.service("n2", "10.0.0.1", "b", address="10.9.0.3")
        self.assertIn("PTR c.service", asking.answers("1.0.9.10.in-addr.arpa", "PTR")[0])
        asking.deregister("n3")
        self.assertEqual(asking.ask("1.0.9.10.in-addr.arpa", "PTR").rcode, NXDOMAIN)

    def test_absent(self) -> None:
        """An unknown or invalid address is NXDOMAIN."""
        asking = Asking()
        asking.service("n1", "ext.example.com", "web")
        asking.service("n2", "10.0.0.2", "api", address="::ffff:10.0.0.1")  # not as the address is usually written
        for name in ("1.0.0.10.in-addr.arpa", "300.in-addr.arpa", "xy.ip6.arpa", "x.arpa"):
            message = asking.ask(name, "PTR")
            self.assertEqual((message.rcode, len(message.authority)), (NXDOMAIN, 1))

    def test_domainInArpa(self) -> None:
        """A domain in C{arpa} is served beside the reverse lookups."""
        for key, domain in (("domain", "consul.home.arpa"), ("alternative", "home.arpa"), ("domain", "arpa")):
            asking = Asking(**{key: domain})
            asking.service("n1", "10.0.0.1", "web")
            for name in (f"web.service.{domain}", f"n1.node.{domain.upper()}"):
                self.assertEqual(asking.answers(name), [f"{name}. 0 A 10.0.0.1"])
            self.assertIn("PTR n1.node.dc1.", asking.answers("1.0.0.10.IN-ADDR.arpa", "PTR")[0])


class EDNSTests(SynchronousTestCase):
    """EDNS is answered with EDNS."""

    def test_size(self) -> None:
        """The answer has the EDNS size, and no options except for the client's subnet."""
        asking = Asking()
        asking.register("n1", "10.0.0.1")
        subnet = b"\0\1\x18\0\x0a\0\0"
        found = asking.ask("n1.node.consul", size=1400, options=[(10, bytes(8)), (CLIENT_SUBNET, subnet)]).edns()
        assert found is not None
        self.assertEqual((found.size, found.options), (1400, ((CLIENT_SUBNET, subnet),)))

    def test_scope(self) -> None:
        """The response for a missing prepared query returns the client's EDNS subnet with the scope 0."""
        found = Asking().ask("q.query.consul", size=1400, options=[(CLIENT_SUBNET, b"\0\1\x18\x05\x0a\0\0")]).edns()
        assert found is not None
        self.assertEqual(found.options[0][1][3], 0)


class AddressTests(SynchronousTestCase):
    """Texts to addresses."""

    def test_parse(self) -> None:
        """IPv4 within IPv6 is IPv4; zones and host names are no addresses."""
        self.assertEqual(parse_address("::ffff:10.0.0.1"), parse_address("10.0.0.1"))
        self.assertIsNone(parse_address("fe80::1%eth0"))
        self.assertIsNone(parse_address("host"))
