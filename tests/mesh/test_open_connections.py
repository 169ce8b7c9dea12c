"""Changes of intentions, config entries and health, as callers with open connections see them."""

from __future__ import annotations

import http.client
import json
from contextlib import closing
from typing import Any

from tests.mesh.envoy_json import envoy_address
from tests.mesh.harness import Address, MeshTestCase, Service
from tests.mesh.harness.client import LongRequest
from tests.mesh.jwt_issuer import Issuer, requiring
from tests.mesh.pooled_callers import CALLERS, SERVICES, PooledCallers, changes
from txconsul.xds.envoy_protobuf import URLS


class ChangeTests(MeshTestCase):
    """One test has all kinds of changes, since starting the Envoys costs more than a change."""

    def test_changes(self) -> None:
        """Each change and its undo apply to open connections as the manual says, and cost no allowed request."""
        mesh = PooledCallers(self.cluster)
        everything = {(caller, name): 200 for caller in CALLERS for name in SERVICES}
        self.assertEventually(mesh.statuses, everything)
        connections = mesh.connections("active")
        for change in changes(mesh):
            streams = mesh.open_streams()
            opened = mesh.connections("total")
            change.make()
            self.expect(mesh, change.name, everything, change.denied, change.text, is_present=True)
            if change.keeps_listeners:
                self.assertEqual(mesh.drained_listeners(), 0, change.name)
            else:
                mesh.reconnect("shop")  # now one caller has connections from before the change, and one from after it
            change.undo()
            self.expect(mesh, f"the undo of {change.name}", everything, change.denied, change.text, is_present=False)
            if change.keeps_listeners:  # with HTTP/1.1, the stream has taken a caller's connection
                self.assertLessEqual(mesh.connections("total") - opened, len(streams), change.name)
            self.assertEqual([stream.finish() for stream in streams], [200] * len(streams), change.name)
            self.assertEventually(lambda: mesh.connections("active") <= connections + len(SERVICES), True)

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
        """Allowed and denied requests are counted under the names that they have with rules in the listener."""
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
        """Only a service with permissions denies a path with an unresolved C{..}."""
        db, upstream = self.start()
        db.start_envoy()
        self.assertEventually(lambda: upstream.get("/a/..%2Fb").status, 200)
        self.permit(PathPrefix="/")
        self.assertEventually(lambda: [upstream.get(path).status for path in ("/a", "/a/..%2Fb")], [200, 403])

    def test_dotSegmentsOnOldChain(self) -> None:
        """A permission that comes with a first JWT requirement cannot be evaded on a connection from before."""
        db, upstream = self.start()
        db.start_envoy(drains=False)
        self.assertEventually(lambda: upstream.get("/admin").status, 200)
        self.cluster.write(Kind="jwt-provider", Name="login", JSONWebKeySet=Issuer().local)
        self.permit(requiring("login"), PathPrefix="/public")
        paths = ("/public", "/admin", "/public/..;/admin")
        self.assertEventually(lambda: [upstream.get(path).status for path in paths], [200, 403, 403])

    def test_rejected(self) -> None:
        """While Envoy rejects the rules, it denies all requests. The next valid ones apply."""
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
        """A route of the user's own listener can still turn off the filter by its usual name."""
        db, upstream = self.start()
        off = {"envoy.filters.http.rbac": {"@type": URLS["HttpRBAC"].replace(".RBAC", ".RBACPerRoute")}}
        routes = [
            {"match": {"prefix": prefix}, "route": {"cluster": "local_app"}, "typed_per_filter_config": config}
            for prefix, config in (("/health", off), ("/", None))
        ]
        manager = {
            "@type": URLS["HttpConnectionManager"],
            "stat_prefix": "own",
            "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": routes}]},
            "http_filters": [{"name": "router", "typed_config": {"@type": URLS["Router"]}}],
        }
        chains = [{"filters": [{"name": "http", "typed_config": manager}]}]
        listener = {"@type": URLS["Listener"], "address": envoy_address(db.address), "filter_chains": chains}
        proxy = db.definition["Connect"]["SidecarService"]["Proxy"]
        proxy["Config"] = {"envoy_public_listener_json": json.dumps(listener)}
        self.cluster.register(db.definition)
        self.cluster.deny("web", "db")
        db.start_envoy()
        self.assertEventually(lambda: [upstream.get(path).status for path in ("/health", "/")], [200, 403])


class GatewayTests(MeshTestCase):
    """HTTP/2 through a mesh gateway, which chooses an instance for each connection."""

    def test_failedInstance(self) -> None:
        """Requests leave an instance that has become critical, while a stream has the only permitted connection."""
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
        """The connection follows the first config entry of its upstream."""
        self.cluster.service("db", "http")
        new = self.cluster.service("new", "http")
        web = self.cluster.service("web", upstreams=["db"])
        self.cluster.allow("web", "db")
        self.cluster.allow("web", "new")
        upstream = web.upstreams["db"]
        self.assertEventually(lambda: upstream.get("/").status, 200)
        with closing(http.client.HTTPConnection("db")) as client:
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
