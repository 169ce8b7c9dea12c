"""Extensions and the C{envoy_..._json} settings, with real Envoys."""

import hashlib
import json
from typing import Any

from tests import long_search
from tests.features.envoy.resources.rules import HAS_RULES
from tests.mesh.envoy_json import envoy_address
from tests.mesh.harness import Address, MeshTestCase, Request, Response, Service, new_address
from tests.mesh.harness.messages import GRPC, grpc_frame
from tests.mesh.wasm_module import MODULE
from txconsul.connect.proxies.envoy_protobuf import URLS

#: Envoy's C{CheckResponse} with the statuses OK and PERMISSION_DENIED.
ALLOWED, DENIED = b"\x0a\x00", b"\x0a\x02\x08\x07"


def grpc_response(message: bytes) -> Response:
    """A successful call."""
    return Response(200, {"content-type": GRPC}, grpc_frame(message), {"grpc-status": "0"})


def script(word: str, kind: str = "", **fields: str) -> dict[str, Any]:
    """A Lua extension that adds a word to the header C{x-order} of outbound requests."""
    code = f'function envoy_on_request(request) request:headers():add("x-order", "{word}") end'
    return {"Name": "builtin/lua", "Arguments": {"ProxyType": kind, "Listener": "outbound", "Script": code}, **fields}


class ExtensionTestCase(MeshTestCase):
    """C{web} calls C{db}."""

    def start(self, protocol: str, *upstreams_of_db: str) -> tuple[Address, Service]:
        """Start both, and return the address of the upstream when traffic passes."""
        db = self.cluster.service("db", protocol, upstreams=upstreams_of_db)
        self.web = self.cluster.service("web", upstreams=["db"])
        self.cluster.allow("web", "db")
        upstream = self.web.upstreams["db"]
        self.assertEventually(lambda: upstream.get().application, "db")
        return upstream, db

    def extend(self, service: str, protocol: str, name: str, **arguments: Any) -> None:
        """Give a service one extension."""
        extension = {"Name": f"builtin/{name}", "Arguments": arguments}
        self.cluster.write(Kind="service-defaults", Name=service, Protocol=protocol, EnvoyExtensions=[extension])


class ExtensionTests(ExtensionTestCase):
    """See L{txconsul.features.envoy.resources.extensions}."""

    def test_order(self) -> None:
        """
        The Lua script of C{proxy-defaults} runs before the service's own, and a script whose C{EnvoyVersion} does not
        match is skipped.
        """
        upstream, _ = self.start("http")
        own = [script("old", EnvoyVersion="< 1.20"), script("own", EnvoyVersion=">= 1.20", ConsulVersion="~> 1.21")]
        self.cluster.write(Kind="service-defaults", Name="web", EnvoyExtensions=own)
        self.cluster.write(Kind="proxy-defaults", Name="global", EnvoyExtensions=[script("all")])
        self.assertEventually(lambda: upstream.get().json()["headers"].get("x-order"), "all,own")

    def test_apiGateway(self) -> None:
        """
        An API gateway runs only those scripts of C{proxy-defaults} that name its proxy type. With an invalid script the
        gateway answers nothing, until a valid script replaces it.
        """
        self.cluster.service("db", "http")
        self.cluster.allow("edge", "db")
        gateway = self.cluster.gateway("api-gateway", "edge", envoy=False)
        entrance = new_address(gateway.address.host)
        listener = {"Name": "http", "Port": entrance.port, "Protocol": "http"}
        self.cluster.write(Kind="api-gateway", Name="edge", Listeners=[listener])
        rule = {"Services": [{"Name": "db"}]}
        self.cluster.write(Kind="http-route", Name="db", Parents=[{"Name": "edge"}], Rules=[rule])
        scripts = [script("sidecar"), script("gateway", "api-gateway")]
        self.cluster.write(Kind="proxy-defaults", Name="global", EnvoyExtensions=scripts)
        gateway.start_envoy(may_reject=["script load error"])
        self.assertEventually(lambda: entrance.get().json()["headers"].get("x-order"), "gateway")

        self.cluster.write(Kind="proxy-defaults", Name="global", EnvoyExtensions=[script('"', "api-gateway")])
        self.assertEventually(lambda: entrance.send(b"GET / HTTP/1.1\r\nHost: db\r\n\r\n"), b"")
        self.cluster.write(Kind="proxy-defaults", Name="global", EnvoyExtensions=[script("valid", "api-gateway")])
        self.assertEventually(lambda: entrance.get().json()["headers"].get("x-order"), "valid")

    def test_authorizationByUpstream(self) -> None:
        """
        With C{ext-authz}, a gRPC service in the mesh allows or denies the TCP connections, and then the HTTP requests,
        of another service.
        """
        authority = self.cluster.service("authority", "grpc").application
        self.cluster.allow("db", "authority")
        upstream, _ = self.start("tcp", "authority")
        decision = DENIED

        def decide(request: Request) -> Response:
            return grpc_response(ALLOWED if b"/open" in request.body else decision)

        authority.respond = decide
        config = {"GrpcService": {"Target": {"Service": {"Name": "authority"}, "Timeout": "20s"}}}
        self.extend("db", "tcp", "ext-authz", Config=config)
        self.assertEventually(lambda: (upstream.send(), bool(authority.requests)), (b"", True))
        decision = ALLOWED
        self.assertEventually(upstream.send, b"db: hello")
        self.assertIn(b"/svc/web", authority.requests[-1].body)

        decision = DENIED
        self.extend("db", "http", "ext-authz", Config=config)
        self.assertEventually(lambda: (upstream.get("/secret").status, upstream.get("/open").status), (403, 200))

    @long_search
    def test_wasm(self) -> None:
        """
        A WebAssembly module from a file changes TCP data and HTTP requests. A module that Envoy downloads from an
        upstream service changes requests as well.
        """
        upstream, db = self.start("tcp")
        path = self.directory / "filter.wasm"
        path.write_bytes(MODULE)
        plugin = {"Configuration": "{}", "VmConfig": {"Code": {"Local": {"Filename": str(path)}}}}
        self.extend("db", "tcp", "wasm", Protocol="tcp", ListenerType="inbound", PluginConfig=plugin)
        self.assertEventually(upstream.send, b"db: x-wasmhello")
        self.extend("db", "http", "wasm", Protocol="http", ListenerType="inbound", PluginConfig=plugin)
        self.assertEventually(lambda: upstream.get().json()["headers"].get("x-wasm"), "wasm")

        echo = db.application.respond
        db.application.respond = lambda request: Response(body=MODULE) if "wasm" in request.path else echo(request)
        source = {"Service": {"Name": "db"}, "URI": "https://db/filter.wasm", "Timeout": "20s"}
        remote = {"HttpURI": source, "SHA256": hashlib.sha256(MODULE).hexdigest(), "RetryPolicy": {"NumRetries": 5}}
        plugin = {"VmConfig": {"Code": {"Remote": remote}}}
        self.extend("web", "tcp", "wasm", Protocol="http", ListenerType="outbound", PluginConfig=plugin)
        self.assertEventually(lambda: upstream.get().json()["headers"].get("x-wasm"), "wasm,wasm")


@long_search
class OwnJSONTests(ExtensionTestCase):
    """See L{txconsul.features.envoy.resources.builders.custom_resources}."""

    def test_listenersAndClusters(self) -> None:
        """
        Traffic passes the public listener, local cluster, upstream listener and upstream cluster that the user gives as
        JSON. The public listener still refuses plain text and applies intentions.
        """
        if not HAS_RULES:
            self.skipTest("xds-protos is not installed")
        upstream, db = self.start("http")
        other, entrance = self.cluster.application("other"), new_address()

        def http_chain(word: str) -> dict[str, Any]:
            route = {"match": {"prefix": "/"}, "route": {"cluster": "local_app"}}
            manager = {
                "@type": URLS["HttpConnectionManager"],
                "statPrefix": word,
                "via": word,  # only the extra knows this field
                "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
                "http_filters": [{"name": "router", "typed_config": {"@type": URLS["Router"]}}],
            }
            return {"filters": [{"name": "http", "typed_config": manager}]}

        def configure(service: Service, of_upstream: bool, **messages: dict[str, Any]) -> None:
            proxy = service.definition["Connect"]["SidecarService"]["Proxy"]
            config = {name: json.dumps(message) for name, message in messages.items()}
            (proxy["Upstreams"][0] if of_upstream else proxy)["Config"] = config
            self.cluster.register(service.definition)

        public = {
            "@type": URLS["Listener"],
            "address": envoy_address(db.address),
            "filter_chains": [{**http_chain("unused"), "filter_chain_match": {"destination_port": 1}}],
            "default_filter_chain": http_chain("default"),
        }
        endpoints = [{"lb_endpoints": [{"endpoint": {"address": envoy_address(other.address)}}]}]
        local = {"name": "local_app", "load_assignment": {"cluster_name": "local_app", "endpoints": endpoints}}
        configure(
            db, False, envoy_public_listener_json=public, envoy_local_cluster_json={"@type": URLS["Cluster"], **local}
        )
        self.assertEventually(lambda: upstream.get().application, "other")
        self.assertEventually(lambda: upstream.get().headers.get("via"), "default")

        forward = {"@type": URLS["TcpProxy"], "stat_prefix": "own", "cluster": "own"}
        chains = [{"filters": [{"name": "tcp", "typed_config": forward}]}]
        listener = {"name": "own", "address": envoy_address(entrance), "filter_chains": chains}
        cluster = {"name": "own", "type": "EDS", "eds_cluster_config": {"eds_config": {"ads": {}}}}
        configure(
            self.web,
            True,
            envoy_listener_json={"@type": URLS["Listener"], **listener},
            envoy_cluster_json={"@type": URLS["Cluster"], **cluster},
        )
        self.assertEventually(lambda: entrance.get().application, "other")
        self.assertRaises(OSError, db.address.get)
        self.cluster.deny("web", "db")
        self.assertEventually(lambda: entrance.get().status, 403)
