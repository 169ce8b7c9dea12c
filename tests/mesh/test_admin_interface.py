"""No registration leads a proxy's traffic to its admin interface, and that interface does not show the token."""

import socket

from tests.mesh.harness import Address, MeshTestCase, new_address


class AdminInterfaceTests(MeshTestCase):
    def own_localhost_port(self) -> Address:
        """Return an address at C{localhost} that is reserved for this test. Envoy can still listen there."""
        holder = socket.socket()
        self.addCleanup(holder.close)
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return Address(*holder.getsockname())

    def register(self, host: str, port: int) -> None:
        """Give the only instance of C{billing} an address. As that of its node, it may be C{0.0.0.0}."""
        service = {"Service": "billing", "Port": port}
        self.cluster.agent.call("PUT", "/v1/catalog/register", {"Node": "out", "Address": host, "Service": service})

    def test_terminatingGateway(self) -> None:
        """
        A terminating gateway responds with 503 for an instance whose address is Envoy's admin interface, however the
        host is spelled, and the agent logs why. An instance at an ordinary address gets the requests.
        """
        admin, billing = self.own_localhost_port(), self.cluster.application("billing")
        self.cluster.write(Kind="service-defaults", Name="billing", Protocol="http")
        self.cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "billing"}])
        self.cluster.allow("web", "billing")
        ready = new_address()
        gateway = self.cluster.gateway("terminating-gateway", "out", envoy=False)
        flags = (f"-envoy-ready-bind-address={ready.host}", f"-envoy-ready-bind-port={ready.port}")
        gateway.start_envoy(*flags, admin=admin)
        upstream = self.cluster.service("web", upstreams=["billing"]).upstreams["billing"]
        for host in ("127.0.0.1", "localhost", "0.0.0.0", "::ffff:127.0.0.1"):
            self.register(*billing.address)
            self.assertEventually(lambda: upstream.get("/server_info").application, "billing")
            self.register(host, admin.port)
            self.assertEventually(lambda: upstream.get("/server_info").application == "billing", False)
            self.assertEqual(upstream.get("/server_info").status, 503, host)
        self.assertEventuallyIn(f"may lead to Envoy's admin interface at {admin}", lambda: self.cluster.agent.log)
        self.assertEqual((admin.get("/server_info").status, ready.get("/ready").status), (200, 200))

    def test_sidecar(self) -> None:
        """No service address or exposed path leads to Envoy's admin interface, except to the pages for monitoring."""
        admin = self.own_localhost_port()
        web = self.cluster.service("web", "http", upstreams=["web"], envoy=False)
        self.cluster.allow("web", "web")
        envoy = web.start_envoy(admin=admin)
        self.assertEventually(lambda: web.upstreams["web"].get().application, "web")
        exposed = {path: new_address(web.address.host) for path in ("/ready", "/server_info")}
        paths = [{"Path": path, "ListenerPort": at.port, "LocalPathPort": admin.port} for path, at in exposed.items()]
        proxy = web.definition["Connect"]["SidecarService"]["Proxy"]
        proxy["Expose"] = {"Paths": paths}
        self.cluster.register(web.definition)
        self.assertEventually(lambda: exposed["/ready"].get("/ready").body, b"LIVE\n")
        self.assertNotIn(exposed["/server_info"], envoy.listeners().values())
        proxy |= {"LocalServiceAddress": "localhost", "LocalServicePort": admin.port}
        self.cluster.register(web.definition)
        self.assertEventually(lambda: web.upstreams["web"].get("/server_info").application == "web", False)
        self.assertEqual(web.upstreams["web"].get("/server_info").status, 503)

    def test_token(self) -> None:
        """Envoy's admin pages C{/server_info} and C{/config_dump} do not show the proxy's ACL token."""
        web = self.cluster.service("web")
        queries = ("", "?mask=bootstrap.static_resources.secrets", "?resource=static_secrets", "?include_eds")
        for path in ("/server_info", *(f"/config_dump{query}" for query in queries)):
            response = web.envoy.admin.get(path)
            self.assertEqual((response.status, web.token.encode() in response.body), (200, False), path)

    def test_oldEnvoy(self) -> None:
        """
        Envoy starts with the configuration for version 1.33, and the output warns that this version shows its token.
        """
        envoy = self.cluster.service("web", envoy=False).start_envoy("-envoy-version=1.33.2")
        self.assertIn("Envoy 1.33 shows its token", envoy.log)
