"""Changes of intentions, config entries and health, as callers with open connections see them."""

import contextlib
import http.client
import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

from tests.mesh.envoy_json import envoy_address
from tests.mesh.harness import Address, MeshTestCase, Service, new_address
from tests.mesh.harness.client import LongRequest
from tests.mesh.jwt_issuer import Issuer, requiring
from tests.mesh.pooled_callers import CALLERS, SERVICES, PooledCallers, changes
from txconsul.connect.proxies.envoy_protobuf import URLS


def set_own_listener(service: Service, routes: list[dict[str, Any]], **chain: Any) -> None:
    """Give a sidecar a public listener from JSON. @param chain: more fields of its filter chain."""
    manager = {
        "@type": URLS["HttpConnectionManager"],
        "stat_prefix": "own",
        "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": routes}]},
        "http_filters": [{"name": "router", "typed_config": {"@type": URLS["Router"]}}],
    }
    chains = [{"filters": [{"name": "http", "typed_config": manager}], **chain}]
    listener = {"@type": URLS["Listener"], "address": envoy_address(service.address), "filter_chains": chains}
    proxy = service.definition["Connect"]["SidecarService"]["Proxy"]
    proxy["Config"] = {"envoy_public_listener_json": json.dumps(listener)}
    service.cluster.register(service.definition)


class ChangeTests(MeshTestCase):
    """One test has all kinds of changes, since starting the Envoys costs more than a change."""

    def test_changes(self) -> None:
        """Each change and its undo apply to open connections as the manual says, and cost no allowed request."""
        mesh = PooledCallers(self.cluster)
        everything = {(caller, name): 200 for caller in CALLERS for name in SERVICES}
        self.assertEventually(mesh.statuses, everything)
        connections = mesh.connections()
        for change in changes(mesh):
            streams = mesh.open_streams()
            change.make()
            self.expect(mesh, change.name, everything, change.denied, change.text, is_present=True)
            mesh.reconnect("shop")  # now one caller has connections from before the change, and one from after it
            change.undo()
            self.expect(mesh, f"the undo of {change.name}", everything, change.denied, change.text, is_present=False)
            self.assertEqual([stream.finish() for stream in streams], [200] * len(streams), change.name)
            self.assertEventually(lambda: mesh.connections() <= connections + len(SERVICES), True)

    def expect(
        self, mesh: PooledCallers, name: str, allowed: dict[Any, int], denied: str, text: str, *, is_present: bool
    ) -> None:
        """Send requests until a change has arrived. None may fail, except for the caller that it denies."""
        expected = {key: 403 if is_present and key[0] == denied else 200 for key in allowed}

        def has_arrived() -> bool:
            is_configured = not text or mesh.has_text(text) == is_present
            statuses = mesh.statuses()
            failed = {key: one for key, one in statuses.items() if one != 200 and (key[0], one) != (denied, 403)}
            self.assertEqual(failed, {}, name)
            return is_configured and statuses == expected

        self.assertEventually(has_arrived, True)
        self.assertTrue(has_arrived(), name)


class RulesTests(MeshTestCase):
    """C{web} calls C{db}, whose intentions are resources of their own."""

    def start(self, **proxy: Any) -> tuple[Service, Address]:
        """Return C{db} without an Envoy, and the address at which C{web} reaches it."""
        db = self.cluster.service("db", "http", envoy=False, proxy=proxy)
        self.cluster.allow("web", "db")
        return db, self.cluster.service("web", upstreams=["db"]).upstreams["db"]

    def permit(self, fields: dict[str, Any] | None = None, /, **http: str) -> None:
        sources = [{"Name": "web", "Permissions": [{"Action": "allow", "HTTP": http}]}]
        self.cluster.write(Kind="service-intentions", Name="db", Sources=sources, **fields or {})

    def test_noDeprecatedField(self) -> None:
        """The filters have no deprecated field, of which Envoy would warn for each service at each new listener."""
        db, upstream = self.start()
        envoy = db.start_envoy()
        self.assertEventually(lambda: upstream.get("/").status, 200)
        self.assertNotIn("deprecated option 'envoy.config.rbac", envoy.log)

    def test_statistics(self) -> None:
        """
        Envoy counts allowed requests, denied requests and paths with a hidden C{..} under C{http.public_listener.rbac}.
        The path with C{..} is counted as allowed too.
        """
        db, upstream = self.start()
        db.start_envoy()
        self.permit(PathPrefix="/open")
        self.assertEventually(lambda: [upstream.get(path).status for path in ("/open", "/")], [200, 403])
        names = [f"http.public_listener.rbac.{name}" for name in ("allowed", "denied", "dot_segments_.denied")]
        before = db.envoy.stats("rbac")
        for path in ("/open", "/", "/open/..%2Fa"):
            upstream.get(path)
        after = db.envoy.stats("rbac")
        self.assertEqual([after[name] - before[name] for name in names], [2, 1, 1])

    def test_dotSegments(self) -> None:
        """
        A path with C{..%2F} passes while the intention allows everything, and gets 403 once the intention has
        permissions for paths.
        """
        db, upstream = self.start()
        db.start_envoy()
        self.assertEventually(lambda: upstream.get("/a/..%2Fb").status, 200)
        self.permit(PathPrefix="/")
        self.assertEventually(lambda: [upstream.get(path).status for path in ("/a", "/a/..%2Fb")], [200, 403])

    def test_dotSegmentsOnOldChain(self) -> None:
        """
        When an intention gets its first JWT requirement together with a path permission, a connection from before
        cannot evade the permission by C{..;} in the path.
        """
        db, upstream = self.start()
        db.start_envoy(drains=False)
        self.assertEventually(lambda: upstream.get("/admin").status, 200)
        self.cluster.write(Kind="jwt-provider", Name="login", JSONWebKeySet=Issuer().local)
        self.permit(requiring("login"), PathPrefix="/public")
        paths = ("/public", "/admin", "/public/..;/admin")
        self.assertEventually(lambda: [upstream.get(path).status for path in paths], [200, 403, 403])

    def test_rejected(self) -> None:
        """
        A sidecar denies requests while Envoy rejects its intention rules, here for a regular expression above Envoy's
        size limit. The next valid rules let requests pass again.
        """
        db, upstream = self.start()
        layers = [{"name": "test", "static_layer": {"re2.max_program_size.error_level": 500}}]
        options = ("--config-yaml", json.dumps({"layered_runtime": {"layers": layers}}))
        db.start_envoy(options=options, may_reject=["program size"], drains=False)
        self.assertEventually(lambda: upstream.get("/").status, 200)
        self.permit(PathRegex="/|/a{600}")
        self.assertEventually(lambda: upstream.get("/").status, 403)
        self.permit(PathPrefix="/")
        self.assertEventually(lambda: upstream.get("/").status, 200)

    def test_ownRouteWithoutIntentions(self) -> None:
        """
        In a listener that the user gives as JSON, a route that turns off C{envoy.filters.http.rbac} is exempt from a
        denying intention, and the other route is not.
        """
        db, upstream = self.start()
        off = {"envoy.filters.http.rbac": {"@type": URLS["HttpRBAC"].replace(".RBAC", ".RBACPerRoute")}}
        routes = [
            {"match": {"prefix": prefix}, "route": {"cluster": "local_app"}, "typed_per_filter_config": config}
            for prefix, config in (("/health", off), ("/", None))
        ]
        set_own_listener(db, routes)
        self.cluster.deny("web", "db")
        db.start_envoy()
        self.assertEventually(lambda: [upstream.get(path).status for path in ("/health", "/")], [200, 403])


class DrainTests(MeshTestCase):
    """C{web} has a long request to C{db}, whose Envoy has a drain time of a second."""

    def start(self, proxy: Service, *others: str) -> dict[str, Address]:
        """Start the Envoy for C{db} and other services. Return the addresses at which C{web} reaches them."""
        for name in ("db", *others):
            self.cluster.allow("web", name)
        proxy.start_envoy(options=("--drain-time-s", "1"))
        upstreams = self.cluster.service("web", upstreams=["db", *others]).upstreams
        self.assertEventually(lambda: {upstream.get().status for upstream in upstreams.values()}, {200})
        return upstreams

    def open_stream(self, proxy: Service, upstream: Address) -> LongRequest:
        """Start a long request, and wait until the proxy has passed it on."""

        def active() -> int:
            return sum(proxy.envoy.stats(r"^cluster\.(local_app|.*\.consul)\.upstream_rq_active$").values())

        before, stream = active(), LongRequest(upstream)
        self.assertEventually(active, before + 1)
        return stream

    def assertDenyEndsStream(self, proxy: Service, upstream: Address) -> None:
        stream = self.open_stream(proxy, upstream)
        self.cluster.deny("web", "db")
        self.assertEqual(stream.wait(), 503)

    def test_sidecar(self) -> None:
        """A deny ends the caller's stream at a sidecar."""
        db = self.cluster.service("db", "http", envoy=False)
        self.assertDenyEndsStream(db, self.start(db)["db"])

    def test_ownListener(self) -> None:
        """A deny ends the caller's stream at a listener from JSON, whose chain keeps its own metadata."""
        db = self.cluster.service("db", "http", envoy=False)
        routes = [{"match": {"prefix": "/"}, "route": {"cluster": "local_app"}}]
        set_own_listener(db, routes, metadata={"filter_metadata": {"own": {"team": "storage"}}})
        self.assertDenyEndsStream(db, self.start(db)["db"])
        db.envoy.wait_for_config('"team": "storage"')

    def test_terminatingGateway(self) -> None:
        """A deny at a terminating gateway ends the streams of that service only."""
        for name in ("db", "other"):
            self.cluster.write(Kind="service-defaults", Name=name, Protocol="http")
            self.cluster.external_service(name)
        self.cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "db"}, {"Name": "other"}])
        gateway = self.cluster.gateway("terminating-gateway", "out", envoy=False)
        upstreams = self.start(gateway, "other")
        other = self.open_stream(gateway, upstreams["other"])
        self.assertDenyEndsStream(gateway, upstreams["db"])
        self.assertEqual(other.finish(), 200)


class ReplacedListenerTests(MeshTestCase):
    """The TCP listener of the gateway C{in} changes between two services."""

    def assertPortStaysOpen(self, port: Address, write: Callable[[str], object]) -> None:
        """@param write: gives the port to the service with a name."""
        for name in ("blue", "green"):
            self.cluster.allow("in", name)
            self.cluster.service(name)

        def switch(name: str) -> None:
            write(name)
            self.assertEventually(port.send, f"{name}: hello".encode())

        def keep_connecting() -> None:
            while not done.wait(0.001):
                with port.connect() as connection, contextlib.suppress(ConnectionResetError):
                    connection.sendall(b"hello")
                    connection.recv(1)

        switch("blue")
        done = Event()
        with ThreadPoolExecutor(1) as pool:
            connecting = pool.submit(keep_connecting)
            try:
                for name in ("green", "blue") * 2:
                    switch(name)
            finally:
                done.set()
            connecting.result()

    def test_ingressGateway(self) -> None:
        """An ingress gateway refuses no connection while its TCP listener is switched between two services."""
        port = new_address(self.cluster.gateway("ingress-gateway", "in").address.host)

        def write(name: str) -> None:
            listener = {"Port": port.port, "Protocol": "tcp", "Services": [{"Name": name}]}
            self.cluster.write(Kind="ingress-gateway", Name="in", Listeners=[listener])

        self.assertPortStaysOpen(port, write)

    def test_apiGateway(self) -> None:
        """An API gateway refuses no connection while its TCP route is switched between two services."""
        port = new_address(self.cluster.gateway("api-gateway", "in").address.host)
        listener = {"Name": "sql", "Port": port.port, "Protocol": "tcp"}
        self.cluster.write(Kind="api-gateway", Name="in", Listeners=[listener])

        def write(name: str) -> None:
            self.cluster.write(Kind="tcp-route", Name="db", Parents=[{"Name": "in"}], Services=[{"Name": name}])

        self.assertPortStaysOpen(port, write)


class GatewayTests(MeshTestCase):
    """HTTP/2 through a mesh gateway, which chooses an instance for each connection."""

    def test_failedInstance(self) -> None:
        """
        When an instance behind a mesh gateway becomes critical, requests move to the other instance without a failure,
        although a long request holds the only permitted connection. The long request still finishes.
        """
        home, secondary = self.cluster, self.secondary
        home.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http2"})
        home.allow("web", "db")
        instances = {id: home.service("db", ID=id) for id in ("db-1", "db-2")}
        home.gateway("mesh-gateway")
        far = {"DestinationName": "db", "Datacenter": home.datacenter, "MeshGateway": {"Mode": "remote"}}
        upstream = secondary.service("web", upstreams=[{**far, "Config": {"limits": {"max_connections": 1}}}])
        address = upstream.upstreams["db"]
        self.assertEventually(lambda: address.get().status, 200)
        stream, first = LongRequest(address), address.get().application
        instances.pop(first).set_health("critical")

        def responder() -> str:
            response = address.get()
            self.assertEqual(response.status, 200)
            return response.application

        self.assertEventually(responder, *instances)
        self.assertEqual(stream.finish(), 200)


class OpenConnectionTests(MeshTestCase):
    """Why every HTTP upstream has its routes by RDS: a listener that drains would keep a route to a removed cluster."""

    def test_firstResolver(self) -> None:
        """
        An HTTP connection that was opened before its upstream had any config entry follows a new redirect to another
        service.
        """
        self.cluster.service("db", "http")
        new = self.cluster.service("new", "http")
        web = self.cluster.service("web", upstreams=["db"])
        self.cluster.allow("web", "db")
        self.cluster.allow("web", "new")
        upstream = web.upstreams["db"]
        self.assertEventually(lambda: upstream.get("/").status, 200)
        with contextlib.closing(http.client.HTTPConnection("db")) as client:
            client.sock, client.auto_open = upstream.connect(), 0

            def status(path: str) -> int:
                client.request("GET", path)
                with client.getresponse() as response:
                    response.read()
                    return response.status

            self.assertEqual(status("/"), 200)
            self.cluster.write(Kind="service-resolver", Name="db", Redirect={"Service": "new"})
            self.assertEventually(lambda: (upstream.get("/").status, bool(new.application.requests)), (200, True))
            self.assertEventually(lambda: web.envoy.instances("db.default.dc1"), set())
            self.assertEqual(status("/open"), 200)
            self.assertEqual(new.application.requests[-1].path, "/open")
