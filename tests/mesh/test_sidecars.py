"""Envoys as sidecars: the protocols, intentions, and failures."""

from tests.mesh.harness import MeshTestCase, examples, new_address

#: Envoy names its timeout of a request in this header.
TIMEOUT_HEADER = "x-envoy-expected-rq-timeout-ms"


class TrafficTests(MeshTestCase):
    """C{web} reaches C{db} through both sidecars."""

    def test_tcp(self) -> None:
        """The service of docs/mesh/index.md connects to its upstream while an intention allows it."""
        db = self.cluster.service("db")
        self.cluster.allow("web", "db")
        web = self.cluster.start_service(examples("index.md", "Built-in proxy").services()["web"])
        self.assertEventually(web.upstreams["db"].send, b"db: hello")
        self.assertEqual(web.envoy.instances("db.default.dc1"), {db.address})
        self.cluster.deny("web", "db")
        self.assertEventually(web.upstreams["db"].send, b"")

    def test_idleTimeout(self) -> None:
        """The sidecar of a TCP service closes an idle connection, and one without a handshake."""
        config = {"local_idle_timeout_ms": 300, "handshake_timeout_ms": 300}
        db = self.cluster.service("db", upstreams=["db"], proxy={"Config": config})
        self.cluster.allow("db", "db")
        self.assertEventually(db.upstreams["db"].send, b"db: hello")
        for address in (db.upstreams["db"], db.address):
            with address.connect() as connection:
                self.assertEqual(connection.recv(1), b"")
        self.assertEventually(lambda: any(db.envoy.stats("tcp.public_listener.idle_timeout").values()), True)

    def test_http(self) -> None:
        """Intentions apply to each request, and an instance that fails its check gets none."""
        db = self.cluster.service("db", "http")
        upstream = self.cluster.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(lambda: upstream.get("/public/a").status, 403)
        permission = {"Action": "allow", "HTTP": {"PathPrefix": "/public/"}}
        self.cluster.write(Kind="service-intentions", Name="db", Sources=[{"Name": "web", "Permissions": [permission]}])
        db.envoy.wait_for_config("/public/")
        self.assertEventually(lambda: upstream.request("POST", "/public/a", body=b"1").application, "db")
        self.assertEqual(upstream.get("/private").status, 403)
        self.assertEqual({(one.path, one.body) for one in db.application.requests}, {("/public/a", b"1")})
        db.set_health("critical")
        self.assertEventually(lambda: upstream.get("/public/a").status, 503)

    def test_grpc(self) -> None:
        """A call arrives by HTTP/2, and its trailers come back."""
        db = self.cluster.service("db", "grpc")
        self.cluster.allow("web", "db")
        upstream = self.cluster.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(lambda: upstream.grpc("/shop.Db/Get", b"key").trailers, {"grpc-status": "0"})
        request = db.application.requests[-1]
        self.assertEqual((request.protocol, request.path, request.body[5:]), ("http2", "/shop.Db/Get", b"key"))

    def test_manySettings(self) -> None:
        """Envoy accepts routers, splitters, resolvers and limits together, and applies the route."""
        cluster = self.cluster
        cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
        changed = {"Add": {"x-a": "1"}, "Set": {"x-b": "2"}, "Remove": ["x-c"]}
        match = {"PathPrefix": "/a/", "Header": [{"Name": "x", "Exact": "y"}], "Methods": ["GET", "PUT"]}
        to = {"PrefixRewrite": "/", "NumRetries": 2, "RequestHeaders": changed, "ResponseHeaders": changed}
        cluster.write(Kind="service-router", Name="api", Routes=[{"Match": {"HTTP": match}, "Destination": to}])
        cluster.write(Kind="service-splitter", Name="api", Splits=[{"Weight": 50}, {"Weight": 50, "Service": "db"}])
        hashes = [{"Field": "header", "FieldValue": "x"}, {"SourceIP": True}]
        balancer = {"Policy": "ring_hash", "RingHashConfig": {}, "HashPolicies": hashes}
        cluster.write(Kind="service-resolver", Name="db", LoadBalancer=balancer, Failover={"*": {"Service": "api"}})
        tls = {"Incoming": {"TLSMinVersion": "TLSv1_2"}}
        cluster.write(Kind="mesh", TLS=tls, HTTP={"SanitizeXForwardedClientCert": True})
        cluster.allow("web", "api")
        api = cluster.service("api", proxy={"Config": {"max_inbound_connections": 50, "local_request_timeout_ms": 0}})
        upstream = cluster.service("web", upstreams=["api"]).upstreams["api"]
        self.assertEventually(lambda: upstream.get("/a/b", {"x": "y", "x-c": "3"}).application, "api")
        request = api.application.requests[-1]
        self.assertEqual(request.path, "/b")
        self.assertEqual([request.headers.get(name) for name in ("x-a", "x-b", "x-c")], ["1", "2", None])


class ManualTests(MeshTestCase):
    """The examples of docs/mesh."""

    def test_balanceByHeader(self) -> None:
        """
        With the manual's load balancing by header, requests without C{x-user} reach both instances, and all requests of
        one user reach the same instance.
        """
        cluster = self.cluster
        cluster.write(Kind="service-defaults", Name="api", Protocol="http")
        cluster.write(*(text for text in examples("traffic.md", "Balance requests").entries() if "x-user" in text))
        cluster.allow("web", "api")
        for name in ("api-1", "api-2"):
            cluster.service("api", ID=name)
        upstream = cluster.service("web", upstreams=["api"]).upstreams["api"]
        for name in ("api-1", "api-2"):
            self.assertEventually(lambda: upstream.get("/").application, name)
        self.assertEqual(len({upstream.get("/", {"x-user": "ann"}).application for _ in range(20)}), 1)

    def test_routeAndSplit(self) -> None:
        """
        With the manual's router and splitter, C{/admin} leads to another service, and both versions get the other
        requests. Later changes of the weights and of the route take effect.
        """
        cluster = self.cluster
        cluster.write(*examples("traffic.md", "Route and split").entries())
        cluster.allow("web", "*")
        admin = cluster.service("admin")
        for version in ("v1", "v2"):
            cluster.service("api", ID=f"api-{version}", Meta={"version": version})
        web = cluster.service("web", upstreams=["api"])
        upstream = web.upstreams["api"]
        self.assertEventually(lambda: upstream.get("/admin/users").application, "admin")
        self.assertEqual({request.path for request in admin.application.requests}, {"/users"})
        for version in ("v1", "v2"):
            self.assertEventually(lambda: upstream.get("/").application, f"api-{version}")
        splits = [{"Weight": 0, "ServiceSubset": "v1"}, {"Weight": 100, "ServiceSubset": "v2"}]
        cluster.write(Kind="service-splitter", Name="api", Splits=splits)
        self.assertEventually(lambda: {upstream.get("/").application for _ in range(10)}, {"api-v2"})
        route = {"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"Service": "admin", "PrefixRewrite": "/"}}
        cluster.write(Kind="service-router", Name="api", Routes=[route])
        self.assertEventually(lambda: upstream.get("/a").json()["path"], "/")
        self.assertEqual(upstream.get("/a/x?y").json()["path"], "/x?y")

    def test_failover(self) -> None:
        """Connections go to the standby while the only instance has a warning."""
        cluster = self.cluster
        cluster.write(*examples("traffic.md", "Fail over").entries())
        cluster.allow("web", "*")
        db = cluster.service("db")
        cluster.service("db-standby")
        upstream = cluster.service("web", upstreams=["db"]).upstreams["db"]
        for status, reply in (("passing", b"db: hello"), ("warning", b"db-standby: hello"), ("passing", b"db: hello")):
            db.set_health(status)
            self.assertEventually(upstream.send, reply)

    def test_intentionsAndSettings(self) -> None:
        """
        With the manual's examples, intentions allow or deny each request by its method and path. Headers of 70 kB pass
        both proxies and those of 105 kB get 431. The agent logs an unsupported key of the proxy's C{Config}.
        """
        cluster = self.cluster
        cluster.write(
            *examples("envoy.md", "Settings").entries(), *examples("intentions.md", "Paths and methods").entries()
        )
        cluster.service("api", proxy={"Config": {"local_timeout_ms": 1}})
        upstream = cluster.service("web", upstreams=["api"]).upstreams["api"]
        self.assertEventually(lambda: upstream.get("/v1/items").application, "api")
        for method, path in (("GET", "/v1/admin"), ("GET", "/v1/x/../admin"), ("POST", "/v1/items"), ("GET", "/")):
            self.assertEqual(upstream.request(method, path).status, 403, (method, path))
        statuses = [upstream.get("/v1/items", dict.fromkeys(names, "x" * 35_000)).status for names in ("ab", "abc")]
        self.assertEqual(statuses, [200, 431])
        self.assertEventuallyIn("Config.local_timeout_ms is not supported", lambda: cluster.agent.log)

    def test_terminatingGateway(self) -> None:
        """The manual's terminating gateway speaks HTTP/2 to the service, and applies its intentions."""
        cluster = self.cluster
        cluster.write(*examples("gateways.md", "Terminating gateway").entries())
        permission = {"Action": "allow", "HTTP": {"PathExact": "/"}}
        cluster.write(Kind="service-intentions", Name="billing", Sources=[{"Name": "web", "Permissions": [permission]}])
        billing = cluster.external_service("billing")
        config = {"connect_timeout_ms": 60_000, "envoy_gateway_remote_tcp_enable_keepalive": True}
        cluster.gateway("terminating-gateway", "out", Proxy={"Config": config})
        upstream = cluster.service("web", upstreams=["billing"]).upstreams["billing"]
        self.assertEventually(lambda: upstream.get("/").application, "billing")
        self.assertEqual(upstream.get("/other").status, 403)
        self.assertEqual({request.protocol for request in billing.requests}, {"http2"})


class CertificateTests(MeshTestCase):
    """Certificates go by SDS."""

    def test_rootRotation(self) -> None:
        """
        After the CA's key changes, both sidecars get new certificates without any change to a listener or cluster. An
        open connection and new connections work throughout.
        """
        cluster = self.new_cluster(client=None)
        cluster.allow("web", "db")
        db, web = cluster.service("db"), cluster.service("web", upstreams=["db"])
        upstream, envoys = web.upstreams["db"], (db.envoy, web.envoy)
        self.assertEventually(upstream.send, b"db: hello")

        def serials(kind: str) -> set[str]:
            contexts = [context for envoy in envoys for context in envoy.admin.get("/certs").json()["certificates"]]
            return {certificate["serial_number"] for context in contexts for certificate in context.get(kind, ())}

        def changes() -> list[dict[str, int]]:
            return [envoy.stats(r"_manager\.(listener|cluster)_(modified|removed)$") for envoy in envoys]

        with upstream.connect() as connection:
            connection.sendall(b"before")
            self.assertEqual(connection.recv(100), b"db: before")
            old_leaves, old_changes = serials("cert_chain"), changes()
            self.assertEqual(len(old_leaves), 2)
            new_key = {"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}
            cluster.agent.call("PUT", "/v1/connect/ca/configuration", new_key)

            def old_leaves_in_use() -> set[str]:
                for service in (db, web):  # otherwise the agent spreads the renewals over half a minute
                    cluster.agent.call("GET", f"/v1/agent/connect/ca/leaf/{service.id}", token=service.token)
                    self.assertEqual(upstream.send(), b"db: hello")
                return serials("cert_chain") & old_leaves

            self.assertEventually(old_leaves_in_use, set())
            connection.sendall(b"after")
            self.assertEqual(connection.recv(100), b"db: after")
        self.assertEqual(upstream.send(), b"db: hello")
        self.assertEqual(changes(), old_changes)


class FailureTests(MeshTestCase):
    """New intentions take effect, whatever else is wrong."""

    def test_agentRestarts(self) -> None:
        """Sidecars work while their agent is down, and follow the intentions after its restart."""
        cluster = self.new_cluster(client=None)
        cluster.allow("web", "db")
        cluster.service("db")
        upstream = cluster.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(upstream.send, b"db: hello")
        cluster.agent.process.kill()
        self.assertEqual(upstream.send(), b"db: hello")
        cluster.agent.start()
        cluster.wait_for_agent(cluster.agent)
        cluster.deny("web", "db")
        self.assertEventually(upstream.send, b"")
        cluster.allow("web", "db")
        self.assertEventually(upstream.send, b"db: hello")

    def test_invalidParts(self) -> None:
        """
        A sidecar still follows intentions although it has an invalid setting, an upstream in a datacenter that does not
        exist, a route that Envoy rejects, and a port that is in use. The agent logs both of Envoy's rejections.
        """
        cluster = self.cluster
        cluster.write(Kind="proxy-defaults", Name="global", Config={"local_request_timeout_ms": "30s"})
        cluster.write(Kind="service-resolver", Name="far", Failover={"*": {"Datacenters": ["nowhere"]}})
        cluster.write(Kind="service-defaults", Name="odd", Protocol="http")
        headers = {"Set": {"x": "%UPSTREAM_NOTHING%"}}
        cluster.write(Kind="service-router", Name="odd", Routes=[{"Destination": {"RequestHeaders": headers}}])
        cluster.allow("web", "db")
        db = cluster.service("db", upstreams=["busy", "far", "odd"], envoy=False)
        busy = db.definition["Connect"]["SidecarService"]["Proxy"]["Upstreams"][0]
        busy["LocalBindAddress"], busy["LocalBindPort"] = db.application.address
        cluster.register(db.definition)
        reasons = ["UPSTREAM_NOTHING", "Address already in use"]
        db.start_envoy(may_reject=reasons, wait=False)
        upstream = cluster.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(upstream.send, b"db: hello")
        cluster.deny("web", "db")
        self.assertEventually(upstream.send, b"")
        for reason in reasons:
            self.assertEventuallyIn(reason, lambda: cluster.agent.log)


class GatewayTests(MeshTestCase):
    """Clients and services outside the mesh."""

    def test_ingressToTerminating(self) -> None:
        """
        An ingress gateway chooses a service by the request's host, and prefers a host whose port matches. The request
        then passes a terminating gateway that listens only at the address in C{envoy_gateway_bind_addresses}.
        """
        cluster = self.cluster
        cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
        near = cluster.external_service("near")
        far = {"Node": "far", "Address": "localhost", "Service": {"Service": "far", "Port": near.address.port}}
        cluster.agent.call("PUT", "/v1/catalog/register", far)
        cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "far"}, {"Name": "near"}])
        out = new_address()
        bound = {"envoy_gateway_no_default_bind": True, "envoy_gateway_bind_addresses": {"x": out.fields()}}
        terminating = cluster.gateway("terminating-gateway", "out", **out.fields(), Proxy={"Config": bound})
        cluster.allow("in", "near")

        ingress = cluster.gateway("ingress-gateway", "in")
        services = [{"Name": "near", "Hosts": ["A.example", "a.example"]}, {"Name": "far"}]
        listener = {"Port": ingress.address.port, "Protocol": "http", "Services": services}
        cluster.write(Kind="ingress-gateway", Name="in", Listeners=[listener])
        self.assertEventually(lambda: ingress.address.get("/", {"host": "a.example"}).application, "near")
        self.assertEqual(ingress.address.get("/", {"host": "b.example"}).status, 404)
        response = ingress.address.get("/", {"host": "a.example:443"})
        self.assertEqual(response.application, "near")
        self.assertNotIn(TIMEOUT_HEADER, response.json()["headers"])
        services[1]["Hosts"] = ["a.example:81"]  # no intention allows it
        cluster.write(Kind="ingress-gateway", Name="in", Listeners=[listener])
        self.assertEventually(lambda: ingress.address.get("/", {"host": "a.example:81"}).status, 403)
        self.assertEqual(ingress.address.get("/", {"host": "a.example:443"}).application, "near")
        self.assertEqual(terminating.envoy.listeners(), {f"x:{out}": out})
