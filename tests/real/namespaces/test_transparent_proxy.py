"""Transparent proxies with real Envoys, firewall rules and traffic. These tests run docs/mesh/transparent-proxy.md."""

import json
import ssl
from collections.abc import Callable

from twisted.names import dns
from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import long_search
from tests.mesh.harness import Envoy, Examples, certificate_files, examples
from tests.mesh.harness.envoy import envoy_program
from tests.real.namespaces.mesh import (
    CLIENT,
    CLIENT_IPV6,
    PROXY_UID,
    SERVER,
    SERVER_IPV6,
    AddressIn,
    Datacenter,
    Node,
    address_in,
)
from tests.real.namespaces.network import Site, ipv6_skip_reason, skip_reason
from tests.real.namespaces.sockets import bound_in
from tests.real.process import until
from tests.waiting import DEADLINE_SECONDS

#: Addresses outside the mesh, which the node has.
EXTERNAL, OTHER = "192.0.2.7", "192.0.2.8"
CLUSTER_IP = "10.96.0.5"


def section(heading: str) -> Examples:
    """The examples under a heading of the page."""
    return examples("transparent-proxy.md", heading)


def responder(address: AddressIn, host: str = "", tls: ssl.SSLContext | None = None, path: str = "/") -> str | int:
    """The application that responds to a request; the status if Envoy does; C{closed} if nobody does."""
    try:
        response = address.get(path, {"host": host} if host else {}, tls=tls)
    except ConnectionError, ssl.SSLError:
        return "closed"
    return response.application or response.status


def connect_timeouts(envoy: Envoy) -> dict[str, str]:
    """Those of the upstreams' clusters, by the names of the services."""
    clusters = [active["cluster"] for active in envoy.config("dynamic_active_clusters")]
    return {
        cluster["name"].split(".")[0].rpartition("~")[2]: cluster["connect_timeout"]
        for cluster in clusters
        if cluster.get("type") == "EDS"
    }


class NodeTestCase(SynchronousTestCase):
    """Each test has its own node and agents."""

    ipv6 = False

    def setUp(self) -> None:
        if reason := ipv6_skip_reason() if self.ipv6 else skip_reason("iptables", "nft"):
            raise SkipTest(reason)
        envoy_program()
        site = Site()
        self.addCleanup(site.close)
        self.node = Node(site, self.ipv6)
        self.node.namespace.run(f"ip address add {EXTERNAL} dev lo; ip address add {OTHER} dev lo")

    def tearDown(self) -> None:
        self.assertEqual([line for envoy in self.node.envoys for line in envoy.rejections()], [])
        for agent in self.node.agents:
            self.assertNotRegex(agent.process.output, "Traceback|internal error")

    def assert_eventually(self, look: Callable[[], object], expected: object) -> None:
        """Wait until a function returns a value."""
        seen = []
        until(
            lambda: seen.append(look()) or seen[-1] == expected,
            lambda: f"{seen[-1:]}, not {expected!r}\n{self.node.logs()}",
        )

    def assert_reaches(self, address: AddressIn, expected: str | int, **request: object) -> None:
        """Wait until requests to an address have this L{responder}."""
        self.assert_eventually(lambda: responder(address, **request), expected)  # type: ignore[arg-type]


class TransparentProxyTests(NodeTestCase):
    """With IPv4."""

    def test_services(self) -> None:
        """
        A transparent proxy reaches other services by their virtual addresses, and hosts outside the mesh directly.
        Config entries then allow dialing an instance directly, admit callers without mTLS, and block the outside; an
        intention that denies closes the connection.
        """
        cluster = Datacenter(self.node, "dc1", SERVER, CLIENT)
        page = section("Run one").replace("-proxy-uid envoy", f"-proxy-uid {PROXY_UID}")
        *_, (intention, _), (redirect, output) = page.commands()
        web = cluster.pod(page.services()["web"], redirect=redirect[1:])
        tagged = {"TaggedAddresses": {"virtual": {"Address": CLUSTER_IP, "Port": 80}}}
        api = cluster.pod({"Name": "api", "Connect": {"SidecarService": tagged}}, "nftables")
        self.node.application("outside", 80, EXTERNAL)
        # A second run keeps the connections.
        self.assertEqual(cluster.command(*redirect[1:], "-netns", web.namespace.path).out.decode(), output)
        cluster.command(*intention[1:])

        # Any name server leads to the agent, and any port to the service.
        to_api = web.to(web.resolve("api.virtual.consul", name_server=OTHER))
        self.assert_reaches(to_api, "api")
        self.assertEqual(web.to(to_api.host, 5432).send(), b"api: hello")
        self.assert_reaches(web.to(CLUSTER_IP), "api")
        self.assertEqual(responder(web.to(EXTERNAL)), "outside")
        from_outside = address_in(self.node.namespace, api.host, 8080)
        self.assertEqual(responder(from_outside), "closed")

        # The other way, through nftables; and a service that is only a router, with a manual address.
        cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
        cluster.write(Kind="service-router", Name="site", Routes=[{"Destination": {"Service": "web"}}])
        cluster.intend("api", "*")
        self.assert_reaches(api.to(api.resolve("site.virtual.consul")), "web")
        self.assert_eventually(lambda: self.client_of(api.to(api.resolve("web.virtual.consul"))), "api")
        cluster.call("PUT", "internal/service-virtual-ip", {"Service": "site", "ManualVIPs": ["10.96.0.6"]})
        self.assert_reaches(api.to("10.96.0.6"), "web")

        # A second service claims the same ClusterIP.
        cluster.call(
            "PUT", "agent/service/register", {"Name": "late", "Port": 1, "Connect": {"SidecarService": tagged}}
        )
        cluster.intend("web", "late")
        cluster.agent.process.wait_for(f"the address {CLUSTER_IP} of late is left out: it leads to api")
        web.envoy.wait_for_config(web.resolve("late.virtual.consul"))
        self.assert_reaches(web.to(CLUSTER_IP), "api")

        upstreams = {"Defaults": {"ConnectTimeoutMs": 7000}, "Overrides": [{"Name": "api", "ConnectTimeoutMs": 8000}]}
        cluster.write(Kind="service-defaults", Name="web", Protocol="http", UpstreamConfig=upstreams)
        self.assert_eventually(lambda: connect_timeouts(web.envoy), {"api": "8s", "late": "7s"})

        self.assertEqual(responder(web.to(api.host, 8080)), "closed")
        cluster.write(Kind="service-defaults", Name="api", TransparentProxy={"DialedDirectly": True})
        self.assert_eventually(lambda: self.client_of(web.to(api.host, 8080)), "web")

        cluster.write(*section("Permissive mTLS").entries())
        self.assert_reaches(from_outside, "api")
        self.assertGreater(api.envoy.stats()["tcp.permissive_public_listener.downstream_cx_total"], 0)
        self.assert_eventually(lambda: self.client_of(to_api), "web")
        cluster.write(Kind="service-defaults", Name="api", MutualTLSMode="strict")
        self.assert_reaches(from_outside, "closed")

        cluster.write(*section("Stay in the mesh").entries())
        self.assert_reaches(web.to(EXTERNAL), "closed")
        self.assert_reaches(to_api, "api")
        cluster.intend("web", "api", "deny")
        self.assert_reaches(to_api, "closed")

    def client_of(self, address: AddressIn) -> str:
        """The service in the certificate with which a request arrives; empty if none does."""
        try:
            response = address.get("/")
        except ConnectionError:
            return ""
        headers = response.json()["headers"] if response.application else {}
        return headers.get("x-forwarded-client-cert", "").rpartition("/svc/")[2].partition(";")[0]

    def test_destinations(self) -> None:
        """
        A transparent proxy reaches external TLS, TCP and HTTP destinations through a terminating gateway. Other
        connections to the same ports, and those on which the server speaks first, still reach their own targets.
        """
        node, cluster = self.node, Datacenter(self.node, "dc1", SERVER)
        files = certificate_files("localhost")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(files["cert_file"], files["key_file"])
        verifying = ssl.create_default_context(cafile=files["ca_file"])
        # Only the gateway reaches the node's 127.0.0.1.
        node.application("by name", 443, "127.0.0.1", tls)
        node.application("by address", 443, EXTERNAL)
        node.application("news", 8000, "127.0.0.1")
        node.application("outside", 8000, OTHER)
        legacy = node.application("legacy", 9000, "127.0.0.1")
        cluster.call("PUT", "agent/service/register", {"Name": "legacy", **legacy.address.fields()})
        cluster.write(*section("Destinations").replace("pay.example.com", "localhost").entries())
        gateway = cluster.gateway("terminating-gateway", "egress", "payments", "news", "legacy")
        web = cluster.pod({"Name": "web"}, "nftables")

        self.assert_reaches(web.to(OTHER, 443), "by name", host="localhost", tls=verifying)
        self.assert_eventually(web.to(EXTERNAL, 443).send, b"by address: hello")
        self.assertTrue(any(gateway.stats(r"destination\.192-0-2-7\.payments.*\.upstream_cx_total$").values()))

        destination = {"Addresses": ["localhost"], "Port": 8000}
        cluster.write(Kind="service-defaults", Name="news", Protocol="http", Destination=destination)
        permissions = [{"Action": "allow", "HTTP": {"PathExact": "/"}}]
        cluster.write(Kind="service-intentions", Name="news", Sources=[{"Name": "web", "Permissions": permissions}])
        cluster.write(
            Kind="terminating-gateway", Name="egress", Services=[{"Name": n} for n in ("payments", "news", "legacy")]
        )
        self.assert_reaches(web.to(OTHER, 8000), "news", host="localhost:8000")
        self.assertEqual(responder(web.to(OTHER, 8000), "localhost", path="/secret"), 403)
        self.assertEqual(responder(web.to(OTHER, 8000), "other.example"), "outside")
        cluster.write(Kind="service-resolver", Name="news", RequestTimeout="77s")
        web.envoy.wait_for_config('"timeout": "77s"')

        cluster.intend("web", "legacy")
        for port in 80, 443, 8000:
            self.assert_reaches(web.to(web.resolve("legacy.virtual.consul", SERVER), port), "legacy")

        # The server speaks first.
        listener = bound_in(node.namespace, OTHER, 3306)
        listener.settimeout(DEADLINE_SECONDS)
        with web.to(OTHER, 3306).connect() as client, listener.accept()[0] as server:
            server.sendall(b"!")
            self.assertEqual(client.recv(1), b"!")

    def test_imported(self) -> None:
        """A transparent proxy reaches a service that a peered cluster exports, at that service's virtual address."""
        here, there = Datacenter(self.node, "dc1", SERVER), Datacenter(self.node, "dc2", CLIENT)
        there.call(
            "POST", "peering/establish", {"PeerName": "dc1", **here.call("POST", "peering/token", {"PeerName": "dc2"})}
        )
        there.gateway("mesh-gateway", "gateway")
        there.pod({"Name": "db"})
        there.write(Kind="exported-services", Name="default", Services=[{"Name": "db", "Consumers": [{"Peer": "dc1"}]}])
        there.write(Kind="service-intentions", Name="db", Sources=[{"Name": "web", "Peer": "dc1", "Action": "allow"}])
        web = here.pod({"Name": "web"}, "iptables")
        self.assert_reaches(web.to(web.resolve("db.virtual.dc2.consul", SERVER)), "db")


@long_search
class IPv6Tests(NodeTestCase):
    """The agents and the services have IPv6 addresses."""

    ipv6 = True

    def test_services(self) -> None:
        """
        In an IPv6 cluster, a transparent proxy reaches a service by its IPv6 and its IPv4 virtual address, and an
        explicit upstream behind a gateway at both loopback addresses. An intention that denies closes the connection.
        """
        cluster = Datacenter(self.node, "dc1", SERVER_IPV6, CLIENT_IPV6)
        self.node.namespace.run("ip address add 2001:db8::7 dev lo")
        self.node.application("outside", 80, "2001:db8::7")
        [(redirect, _)] = section("IPv6").replace("-proxy-uid envoy", f"-proxy-uid {PROXY_UID}").commands()
        proxy = {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 5432}]}
        web = cluster.pod({"Name": "web", "Connect": {"SidecarService": {"Proxy": proxy}}}, redirect=redirect[1:])
        api = cluster.pod({"Name": "api"}, "nftables", listens_at="::1")
        cluster.intend("*", "*")

        host = web.resolve("api.virtual.consul", "2001:db8::53", dns.AAAA)
        [sidecar] = cluster.call("GET", "catalog/connect/api")
        self.assertEqual((host, sidecar["ServiceTaggedAddresses"]["consul-virtual"]["Address"]), ("2000::2",) * 2)
        self.assert_reaches(web.to(host), "api")
        self.assert_reaches(web.to(web.resolve("api.virtual.consul", CLIENT_IPV6)), "api")
        self.assert_reaches(api.to(api.resolve("web.virtual.consul", CLIENT_IPV6, dns.AAAA)), "web")
        self.assertEqual(responder(web.to("2001:db8::7")), "outside")
        self.assertEqual(responder(address_in(self.node.namespace, api.host, 8080)), "closed")

        # A gateway without an address listens in both families, and resolves a host name in both.
        self.node.application("db", 5432, "127.0.0.1")
        cluster.call(
            "PUT",
            "catalog/register",
            {"Node": "db", "Address": "localhost", "Service": {"Service": "db", "Port": 5432}},
        )
        cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "db"}])
        gateway = cluster.gateway("terminating-gateway", "out", Address="")
        for loopback in ("::1", "127.0.0.1"):
            self.assert_eventually(web.to(loopback, 5432).send, b"db: hello")
            address_in(self.node.namespace, loopback, 8443).connect().close()
        self.assertIn('"ALL"', json.dumps(gateway.config("dynamic_active_clusters")))
        cluster.intend("web", "api", "deny")
        self.assert_reaches(web.to(host), "closed")
