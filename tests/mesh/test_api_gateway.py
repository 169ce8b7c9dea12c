"""Real traffic through API gateways: docs/mesh/api-gateway.md."""

import http.client
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Barrier, Event
from typing import Any

from tests import long_search
from tests.mesh.harness import (
    Address,
    MeshTestCase,
    Request,
    Response,
    Service,
    certificate_files,
    examples,
    new_address,
)
from tests.mesh.sds_cluster import start_sds_server
from tests.waiting import DEADLINE_SECONDS

SHOP, BLOG = {"host": "shop.example.com"}, {"host": "blog.example.com"}


def path(value: str, match: str = "prefix", **more: Any) -> dict[str, Any]:
    """Return a match."""
    return {"Path": {"Match": match, "Value": value}, **more}


def marked(mark: str, service: str = "shop", **filters: Any) -> dict[str, Any]:
    """Return a service of a rule, whose responses have the header C{x-mark}."""
    return {"Name": service, "Filters": filters, "ResponseFilters": {"Headers": [{"Set": {"x-mark": mark}}]}}


class GatewayTestCase(MeshTestCase):
    """The gateway C{edge}, with a token of the templated policy."""

    def setUp(self) -> None:
        self.address = new_address()
        self.page = examples("api-gateway.md", "Run a gateway")
        create_token, self.run_envoy = (words for words, _ in self.page.commands())
        outcome = self.cluster.agent.command(*create_token[1:])
        self.token = outcome.out.decode().split("SecretID:")[1].split()[0]

    def backend(self, name: str, protocol: str = "http", **fields: Any) -> Service:
        """Start a service that the gateway may reach."""
        self.cluster.allow("edge", name)
        return self.cluster.service(name, protocol, **fields)

    def start_gateway(self, **more: Any) -> None:
        """Register the gateway at the client agent, and start its Envoy."""
        flags = (*self.run_envoy[3:], f"-address={self.address}")
        self.envoy = self.cluster.start_envoy(*flags, token=self.token, **more)

    def listen(self, *listeners: dict[str, Any]) -> list[Address]:
        """Write the gateway's entry. @return: the addresses of its listeners."""
        addresses = [new_address(self.address.host) for _ in listeners]
        complete = [
            {"Name": f"l{one.port}", "Port": one.port, "Protocol": "http", **listener}
            for one, listener in zip(addresses, listeners, strict=True)
        ]
        self.cluster.write(Kind="api-gateway", Name="edge", Listeners=complete)
        return addresses

    def route(self, *rules: dict[str, Any], name: str = "shop") -> None:
        """Write a route for all HTTP listeners; by default to C{shop}."""
        rules = rules or ({"Services": [{"Name": "shop"}]},)
        self.cluster.write(Kind="http-route", Name=name, Parents=[{"Name": "edge"}], Rules=rules)

    def reasons(self, kind: str, name: str) -> set[str]:
        """The reasons in the status of an entry."""
        conditions = self.cluster.server.call("GET", f"/v1/config/{kind}/{name}")["Status"]["Conditions"]
        return {condition["Reason"] for condition in conditions or ()}


class RouteTests(GatewayTestCase):
    """Listeners without TLS."""

    def test_example(self) -> None:
        """
        With the manual's example, an API gateway routes by host and path, changes headers, retries, and forwards TCP. A
        denying intention gives the status 403, and a second route for the TCP listener stops its traffic.
        """
        self.backend("shop")
        self.backend("db", "tcp")
        api = self.backend("api").application
        assert api is not None
        web, sql = new_address(self.address.host), new_address(self.address.host)
        self.cluster.write(*self.page.replace("= 8080", f"= {web.port}").replace("= 5432,", f"= {sql.port},").entries())
        self.start_gateway()
        self.assertEventually(sql.send, b"db: hello")
        self.assertEventually(lambda: web.get("/", SHOP).application, "shop")
        self.assertEqual(web.get("/", {"host": f"shop.example.com:{web.port}"}).application, "shop")
        self.assertEqual(web.get("/", {"host": "shop.example.com:443"}).application, "shop")
        self.assertEqual(web.get("/", BLOG).status, 404)
        self.assertEventually(lambda: web.get("/api", SHOP).json()["path"], "/")
        response = web.get("/api/users?a=1", {**SHOP, "x-debug": "1", "x-from": "client"})
        seen = response.json()
        self.assertEqual(
            (seen["path"], seen["headers"]["x-from"], "x-debug" in seen["headers"], response.headers["cache-control"]),
            ("/users?a=1", "edge", False, "no-store"),
        )
        # The service's sidecar would name a timeout of its own here.
        self.assertIn(seen["headers"].get("x-envoy-expected-rq-timeout-ms"), (None, "60000"))
        statuses = iter([502, 502, 201])
        api.respond = lambda request: Response(next(statuses))
        self.assertEqual(web.get("/api", SHOP).status, 201)
        self.assertEqual(self.reasons("http-route", "shop"), {"Accepted", "Bound"})

        self.cluster.deny("edge", "shop")
        self.assertEventually(lambda: web.get("/", SHOP).status, 403)
        self.cluster.write(Kind="tcp-route", Name="two", Parents=[{"Name": "edge"}], Services=[{"Name": "db"}])
        self.assertEventually(sql.send, b"")
        self.assertEventuallyIn("RouteConflict", lambda: self.reasons("api-gateway", "edge"))

    def test_matches(self) -> None:
        """The most specific match wins, whatever the order of the rules. A slow service gets the rule's timeout."""
        shop = self.backend("shop").application
        assert shop is not None
        [web] = self.listen({})
        matches = {
            "any": path("/"),
            "prefix": path("/a"),
            "method": path("/a", Method="POST"),
            "exact": path("/a", "exact"),
            "query": path("/a", Query=[{"Match": "regex", "Name": "q", "Value": "[0-9]+"}]),
            "header": path("/a", Headers=[{"Match": "suffix", "Name": "h", "Value": "z"}]),
            "regex": path("/a/[0-9]+", "regex"),
        }
        slow = {"Matches": [path("/slow")], "Services": [marked("slow", TimeoutFilter={"RequestTimeout": "50ms"})]}
        self.route(*({"Matches": [match], "Services": [marked(mark)]} for mark, match in matches.items()), slow)
        self.start_gateway()
        self.assertEventually(lambda: web.get().application, "shop")
        for mark, method, target, headers in (
            ("any", "GET", "/b", {}),
            ("prefix", "GET", "/a/b?q=x", {"h": "za"}),
            ("method", "POST", "/a/b", {}),
            ("exact", "POST", "/a", {}),
            ("query", "GET", "/a?q=1", {}),
            ("header", "GET", "/a?q=1", {"h": "az"}),
            ("regex", "GET", "/a/12", {"h": "az"}),
        ):
            self.assertEqual(web.request(method, target, headers).headers["x-mark"], mark)
        finished = Event()
        self.addCleanup(finished.set)
        shop.respond = lambda request: Response(200 if finished.wait() else 500)
        self.assertEqual(web.get("/slow").status, 504)

    def test_headerOrder(self) -> None:
        """
        When a rule and its service both change a request header, the service's C{Set} replaces the rule's value, and
        the service's C{Add} is appended to the rule's value.
        """
        self.backend("shop")
        [web] = self.listen({})
        service = marked("one", Headers=[{"Set": {"X-A": "service"}, "Add": {"x-b": "service"}}])
        self.route({"Filters": {"Headers": [{"Add": {"x-a": "rule", "x-b": "rule"}}]}, "Services": [service]})
        self.start_gateway()
        self.assertEventually(lambda: web.get().application, "shop")
        headers = web.get("/", {"x-a": "client"}).json()["headers"]
        self.assertEqual((headers["x-a"], headers["x-b"]), ("service", "rule,service"))

    def test_manyRetries(self) -> None:
        """All requests are retried, also if more than Envoy's default of three fail at once."""
        shop, [web] = self.backend("shop").application, self.listen({})
        self.route({"Filters": {"RetryFilter": {"RetryOnStatusCodes": [502]}}, "Services": [{"Name": "shop"}]})
        self.start_gateway()
        self.assertEventually(lambda: web.get().application, "shop")
        together, statuses = Barrier(8, timeout=DEADLINE_SECONDS), iter([502] * 8 + [201] * 8)

        def respond(request: Request) -> Response:
            together.wait()
            return Response(next(statuses))

        shop.respond = respond
        self.addCleanup(together.abort)
        with ThreadPoolExecutor(8) as pool:
            self.assertEqual([*pool.map(lambda _: web.get().status, range(8))], [201] * 8)

    @long_search
    def test_chains(self) -> None:
        """A gateway in the catalog divides requests by weight, and follows the routers and splitters of services."""
        self.backend("shop")
        self.backend("api")
        node = {"Node": "pods", "Address": self.address.host}
        service = {"Kind": "api-gateway", "ID": "edge-1", "Service": "edge", "Address": self.address.host}
        self.cluster.server.call("PUT", "/v1/catalog/register", {**node, "Service": service})
        [web] = self.listen({})
        self.route({"Services": [marked("one"), marked("two", "api")]})
        self.cluster.start_envoy("-node-name=pods", "-proxy-id=edge-1", env=self.cluster.server.environment(self.token))

        def see(target: str, *expected: tuple[str, str, str]) -> None:
            """Repeat a request until it has had each result. After that, it has no others."""

            def result() -> tuple[str, str, str]:
                response = web.get(target)
                return response.headers.get("x-mark", ""), response.application, response.json()["path"]

            self.assertEventually(lambda: {result() for _ in range(30)}, {*expected})

        see("/x", ("one", "shop", "/x"), ("two", "api", "/x"))
        to_api = {
            "Match": {"HTTP": {"PathPrefix": "/v2/old"}},
            "Destination": {"Service": "api", "PrefixRewrite": "/new"},
        }
        self.cluster.write(Kind="service-router", Name="shop", Routes=[to_api])
        see("/v2/old/x", ("one", "api", "/new/x"), ("two", "api", "/v2/old/x"))
        self.cluster.write(Kind="service-defaults", Name="both", Protocol="http")
        halves = [{"Weight": 50, "Service": name} for name in ("shop", "api")]
        self.cluster.write(Kind="service-splitter", Name="both", Splits=halves)
        services = [marked("one", URLRewrite={"Path": "/v2"}), marked("two", "both")]
        self.route({"Matches": [path("/p")], "Services": services})
        see("/p/old/x", ("one", "api", "/new/x"), ("two", "shop", "/p/old/x"), ("two", "api", "/p/old/x"))
        self.assertEqual(web.get("/v2/old/x").status, 404)
        to_api["Destination"]["PrefixRewrite"] = "/"
        self.cluster.write(Kind="service-router", Name="shop", Routes=[to_api])
        self.route({"Matches": [path("/p")], "Services": [services[0], services[1] | {"Weight": 0}]})
        see("/p/old/x", ("one", "api", "/x"))


class TLSTests(GatewayTestCase):
    """Listeners with certificates."""

    def write_inline(self, files: dict[str, str]) -> None:
        """Write the certificate C{blog}."""
        pair = {"Certificate": Path(files["cert_file"]).read_text(), "PrivateKey": Path(files["key_file"]).read_text()}
        self.cluster.write(Kind="inline-certificate", Name="blog", **pair)

    def test_certificates(self) -> None:
        """
        A gateway opens its TLS port only while all of its certificates exist, and chooses one by the server name. The
        example refuses plain text and TLS 1.2. Replacing a certificate keeps open connections.
        """
        self.backend("shop")
        web, files = new_address(self.address.host), certificate_files(SHOP["host"])
        page = examples("api-gateway.md", "Serve TLS").replace("8443", web.port)
        self.cluster.write(*page.replace("/etc/edge", Path(files["cert_file"]).parent).entries())
        self.route()
        self.assertEventuallyIn("InvalidCertificateRef", lambda: self.reasons("api-gateway", "edge"))
        self.start_gateway()
        self.assertNotIn(web, self.envoy.listeners().values())

        self.write_inline(certificate_files(BLOG["host"]))
        tls = ssl.create_default_context(cafile=files["ca_file"])
        for host in (SHOP, BLOG):
            self.assertEventually(lambda host=host: web.get("/", host, tls=tls).application, "shop")  # type: ignore[misc]
        self.assertRaises(OSError, web.get, "/", SHOP)
        old = ssl.create_default_context(cafile=files["ca_file"])
        old.maximum_version = ssl.TLSVersion.TLSv1_2
        self.assertRaises(OSError, web.get, "/", SHOP, tls=old)

        with closing(http.client.HTTPConnection(BLOG["host"])) as client:
            client.sock = web.connect(tls, BLOG["host"])
            self.write_inline(certificate_files(BLOG["host"], "news.example.com"))
            self.assertEventually(lambda: web.get("/", {"host": "news.example.com"}, tls=tls).status, 200)
            newer = certificate_files(SHOP["host"], "store.example.com")
            for key in ("key_file", "cert_file"):
                Path(newer[key]).replace(files[key])
            self.assertEventually(lambda: web.get("/", {"host": "store.example.com"}, tls=tls).status, 200)
            client.request("GET", "/")
            with client.getresponse() as response:
                self.assertEqual((response.status, response.will_close), (200, False))
        self.assertEqual([*self.envoy.stats("listener_manager.listener_modified").values()], [0])

        self.cluster.delete("inline-certificate", "blog")
        self.assertEventually(lambda: web in self.envoy.listeners().values(), False)

    def test_unreadableFile(self) -> None:
        """
        A listener whose certificate file is missing serves nothing, and the agent logs the file's name. Another
        listener of the gateway still serves TCP over TLS, with the cipher suite that it is limited to.
        """
        self.backend("shop", "tcp")
        files, absent = certificate_files(BLOG["host"]), str(self.directory / "absent.pem")
        self.write_inline(files)
        self.cluster.write(Kind="file-system-certificate", Name="absent", Certificate=absent, PrivateKey=absent)
        limits = {"MaxVersion": "TLSv1_2", "CipherSuites": ["TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"]}
        broken, secure = self.listen(
            {"Protocol": "tcp", "TLS": {"Certificates": [{"Kind": "file-system-certificate", "Name": "absent"}]}},
            {"Protocol": "tcp", "TLS": {"Certificates": [{"Name": "blog"}], **limits}},
        )
        self.cluster.write(Kind="tcp-route", Name="shop", Parents=[{"Name": "edge"}], Services=[{"Name": "shop"}])
        self.start_gateway(may_reject=["absent.pem"])
        tls = ssl.create_default_context(cafile=files["ca_file"])

        def exchange(address: Address) -> tuple[bytes, str]:
            with address.connect(tls, BLOG["host"]) as connection:
                assert isinstance(connection, ssl.SSLSocket)
                connection.sendall(b"hello")
                return connection.recv(100), (connection.cipher() or ("",))[0]

        self.assertEventually(lambda: exchange(secure), (b"shop: hello", "ECDHE-ECDSA-CHACHA20-POLY1305"))
        self.assertEventuallyIn("absent.pem", lambda: self.cluster.agent.log)
        self.assertEqual(broken.send(), b"")
        self.assertRaises(OSError, exchange, broken)


@long_search
class NewerSettingsTests(GatewayTestCase):
    """What Consul 2 has added."""

    def write_example(self, heading: str, port: str = "8443") -> Address:
        """Write the entries of a section. @return: the address of its listener."""
        address = new_address(self.address.host)
        self.cluster.write(*examples("api-gateway.md", heading).replace(port, address.port).entries())
        return address

    def configure(self, **config: Any) -> None:
        """Write the settings of all proxies."""
        self.cluster.write(Kind="proxy-defaults", Name="global", Config=config)

    def test_limits(self) -> None:
        """
        An API gateway refuses oversized headers, refuses a request above a service's concurrency limit, and stops using
        an instance that returns errors. Inverted header matches choose the rule, and the header C{server} can be set or
        removed.
        """
        shop, report = (self.backend(name).application for name in ("shop", "report"))
        self.cluster.write(Kind="service-defaults", Name="shop", Protocol="http", MaxRequestHeadersKB=96)
        self.configure(envoy_server_header_name="edge")
        web = self.write_example("Limit the load on services", "8080")
        self.start_gateway()
        self.assertEventually(lambda: web.get("/", dict.fromkeys("ab", "a" * 40_000)).application, "shop")
        self.assertEqual(web.get("/", dict.fromkeys("ab", "a" * 50_000)).status, 431)
        self.assertEventually(lambda: web.get("/report").application, "report")
        self.assertEqual(web.get().headers["server"], "edge")

        finished, before = Event(), len(report.requests)
        report.respond = lambda request: Response(200 if finished.wait() else 500)
        with ThreadPoolExecutor(1) as pool:
            try:
                slow = pool.submit(web.get, "/report")
                self.assertEventually(lambda: len(report.requests), before + 1)
                self.assertEqual((web.get("/report").status, web.get().status), (503, 200))
            finally:
                finished.set()
            self.assertEqual(slow.result().status, 200)

        report.respond = lambda request: Response(500)
        self.assertEventually(lambda: web.get("/report").body, b"no healthy upstream")
        self.assertLess(len(report.requests), before + 1 + 5)  # Envoy's default is 5

        inverted = {"absent": {"Match": "present"}, "other": {"Match": "exact", "Value": "v2"}}
        rules = [
            {"Matches": [{"Headers": [{"Name": "x-v", "Invert": True, **match}]}], "Services": [marked(mark)]}
            for mark, match in inverted.items()
        ]
        self.route(*reversed(rules), {"Services": [marked("rest")]})
        self.configure(envoy_server_header_name="edge", envoy_suppress_envoy_headers=True)
        self.assertEventually(lambda: web.get().headers.get("x-mark"), "absent")
        self.assertEqual([web.get("/", {"x-v": v}).headers["x-mark"] for v in ("v1", "v2")], ["other", "rest"])
        self.assertEventually(lambda: web.get().headers.get("server"), None)
        self.assertEqual(shop.requests[-1].path, "/")

    def test_meshCertificate(self) -> None:
        """
        A client that trusts the mesh's roots can call gRPC through a gateway that has no certificate of its own. After
        the listener gets one, that certificate serves its host, and the mesh's certificate serves another host.
        """
        orders = self.backend("orders", "grpc").application
        calls = self.write_example("Serve gRPC with the mesh's certificate")
        self.start_gateway()
        roots = self.cluster.agent.call("GET", "/v1/connect/ca/roots")["Roots"]
        mesh = ssl.create_default_context(cadata="".join(root["RootCert"] for root in roots))
        mesh.set_alpn_protocols(["h2"])

        def call(host: str, tls: ssl.SSLContext = mesh) -> str:
            headers = {"host": host, "content-type": "application/grpc", "te": "trailers"}
            response = calls.request("POST", "/shop.Orders/Get", headers, bytes(5), http2=True, tls=tls)
            return response.trailers.get("grpc-status", "")

        self.assertEventually(lambda: call("orders.api-gateway.consul"), "0")
        self.assertEqual((call("orders.api-gateway.dc1.consul"), orders.requests[-1].path), ("0", "/shop.Orders/Get"))
        with calls.connect(mesh, "orders.api-gateway.consul") as connection:
            self.assertEqual((connection.selected_alpn_protocol(), connection.version()), ("h2", "TLSv1.3"))
        self.assertRaises(ssl.SSLCertVerificationError, call, "shop.example.com")
        self.assertRaises(OSError, calls.get)

        files = certificate_files("shop.example.com")
        pems = {"Certificate": Path(files["cert_file"]).read_text(), "PrivateKey": Path(files["key_file"]).read_text()}
        self.cluster.write(Kind="inline-certificate", Name="shop", **pems)
        gateway = self.cluster.agent.call("GET", "/v1/config/api-gateway/edge")
        gateway["Listeners"][0] |= {"Protocol": "http2", "TLS": {"Certificates": [{"Name": "shop"}]}}
        route = self.cluster.agent.call("GET", "/v1/config/http-route/orders")
        self.cluster.write(**gateway)
        reserved = "server.dc2.consul"  # the CA refuses it, which must not cost the other hosts
        self.cluster.write(**route | {"Hostnames": ["shop.example.com", "blog.example.com", reserved]})
        own = ssl.create_default_context(cafile=files["ca_file"])
        self.assertEventually(lambda: call("blog.example.com"), "0")
        self.assertEventually(lambda: call("shop.example.com", own), "0")

    def test_sds(self) -> None:
        """
        A gateway serves a route's hosts, or its TCP port, with the certificate that the route names at an SDS (secret
        discovery) server. A plain-text request for such a route gets 404, while a route without TLS is served.
        """
        secrets = {name: certificate_files(f"{name}.example.com") for name in ("default", "shop", "db")}
        self.configure(envoy_extra_static_clusters_json=start_sds_server(self, secrets))
        self.backend("shop")
        self.backend("db", "tcp")
        web = self.write_example("Get certificates by SDS")
        self.start_gateway()
        tls = ssl.create_default_context(cafile=secrets["shop"]["ca_file"])
        self.assertEventually(lambda: web.get("/", SHOP, tls=tls).application, "shop")
        self.assertEqual(web.get("/", {"host": "default.example.com"}, tls=tls).status, 404)

        def own(name: str) -> dict[str, Any]:
            return {"Name": name, "TLS": {"SDS": {"ClusterName": "sds", "CertResource": name}}}

        web, sql = self.listen({}, {"Protocol": "tcp"})
        self.assertEventuallyIn("FailedToBind", lambda: self.reasons("http-route", "shop"))
        parents = [{"Name": "edge"}]
        rules = [{"Services": [own("shop")]}]
        self.cluster.write(Kind="http-route", Name="shop", Parents=parents, Hostnames=[SHOP["host"]], Rules=rules)
        self.cluster.write(Kind="tcp-route", Name="db", Parents=parents, Services=[own("db")])
        self.route({"Matches": [path("/plain")], "Services": [{"Name": "shop"}]}, name="plain")
        self.assertEventually(lambda: web.get("/", SHOP, tls=tls).application, "shop")
        self.assertEventually(lambda: web.get("/plain").application, "shop")
        self.assertEqual(web.get("/", SHOP).status, 404)

        def query() -> bytes:
            with sql.connect(tls, "db.example.com") as connection:
                connection.sendall(b"hello")
                return connection.recv(100)

        self.assertEventually(query, b"db: hello")
