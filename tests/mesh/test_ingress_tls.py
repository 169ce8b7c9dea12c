"""Real traffic through ingress gateways with TLS: docs/mesh/gateways.md."""

import ssl

from tests import long_search
from tests.mesh.harness import Address, MeshTestCase, certificate_files, examples, new_address
from tests.mesh.sds_cluster import start_sds_server


class IngressTLSTests(MeshTestCase):
    """The gateway C{in} with the services C{shop} and C{api}."""

    def start(self, heading: str, protocol: str, **config: str) -> Address:
        """Start the example of a section. @return: the address of its listener."""
        for name in ("shop", "api"):
            self.cluster.service(name, protocol)
            self.cluster.allow("in", name)
        gateway = self.cluster.gateway("ingress-gateway", "in", envoy=False, Proxy={"Config": config})
        address = new_address(gateway.address.host)
        self.cluster.write(*examples("gateways.md", heading).replace("8443", address.port).entries())
        gateway.start_envoy()
        return address

    def test_meshCertificate(self) -> None:
        """
        A client that trusts the mesh's roots can verify an ingress gateway under each of its host names, including one
        that is added later. Other names fail verification, and plain text and TLS 1.2 are refused.
        """
        web = self.start("Ingress with TLS", "http2")
        roots = self.cluster.agent.call("GET", "/v1/connect/ca/roots")["Roots"]
        tls = ssl.create_default_context(cadata="".join(root["RootCert"] for root in roots))
        tls.set_alpn_protocols(["h2", "http/1.1"])

        def application(host: str) -> str:
            return web.get("/", {"host": host}, http2=True, tls=tls).application

        self.assertEventually(lambda: application("shop.example.com"), "shop")
        self.assertEventually(lambda: application("api.ingress.consul"), "api")
        self.assertEqual(application("api.ingress.dc1.consul"), "api")
        self.assertRaises(ssl.SSLCertVerificationError, application, "new.example.com")
        with web.connect(tls, "shop.example.com") as connection:
            assert isinstance(connection, ssl.SSLSocket)
            self.assertEqual(connection.selected_alpn_protocol(), "h2")
        self.assertRaises(OSError, web.get, "/", {"host": "shop.example.com"})

        entry = self.cluster.agent.call("GET", "/v1/config/ingress-gateway/in")
        entry["Listeners"][0]["Services"][0]["Hosts"] = ["new.example.com"]
        self.cluster.write(**entry)
        self.assertEventually(lambda: application("new.example.com"), "shop")
        tls.maximum_version = ssl.TLSVersion.TLSv1_2
        self.assertRaises(OSError, application, "new.example.com")

    @long_search
    def test_sds(self) -> None:
        """
        An ingress gateway serves certificates from an SDS (secret discovery) server. A request for a service with its
        own certificate gets 404 on a connection that was opened for another server name.
        """
        secrets = {"default": certificate_files("api.example.com"), "shop": certificate_files("shop.example.com")}
        cluster = start_sds_server(self, secrets)
        web = self.start("Ingress with your own certificates", "http", envoy_extra_static_clusters_json=cluster)
        tls = ssl.create_default_context(cafile=secrets["shop"]["ca_file"])
        self.assertEventually(lambda: web.get("/", {"host": "shop.example.com"}, tls=tls).application, "shop")
        self.assertEventually(lambda: web.get("/", {"host": "api.example.com"}, tls=tls).application, "api")
        with web.connect(tls, "api.example.com") as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nhost: shop.example.com\r\n\r\n")
            self.assertIn(b" 404 ", connection.recv(100))
