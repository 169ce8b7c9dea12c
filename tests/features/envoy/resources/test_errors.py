"""A user's invalid value is reported as such, and never as a fault of the program."""

import json
from weakref import WeakValueDictionary

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import compiled
from tests.features.envoy.resources.snapshots import configuration, deep_listener_json, instance, known, reach
from tests.sources import PACKAGE
from txconsul.connect.proxies.envoy_protobuf import URLS
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.builders.filters import http_connection_manager
from txconsul.features.envoy.resources.builders.routes import header_fields
from txconsul.features.envoy.resources.extensions import preparing
from txconsul.features.envoy.resources.output import Output
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.intentions import IntentionJWTProvider, IntentionJWTRequirement
from txconsul.records.config_entry.jwt_provider import JSONWebKeySet, JWTProviderConfigEntry, RemoteJWKS
from txconsul.records.config_entry.mesh import MeshConfigEntry, MeshDirectionalTLSConfig, MeshTLSConfig
from txconsul.records.mesh.intentions import Intention


def upstream(**fields):
    return known(reach(compiled("db"), instance("10.0.0.1"), **fields))


def cluster_json(**fields):
    return known(config={"envoy_local_cluster_json": json.dumps({"@type": URLS["Cluster"], **fields})})


def extension(name, arguments, **fields):
    return known(envoy_extensions=(EnvoyExtension(name=f"builtin/{name}", arguments=arguments, **fields),))


def patch(path, value):
    chosen = {"ResourceType": "cluster", "TrafficDirection": "inbound"}
    return extension(
        "property-override", {"Patches": [{"ResourceFilter": chosen, "Op": "add", "Path": path, "Value": value}]}
    )


def key_server(uri):
    jwt = IntentionJWTRequirement(providers=(IntentionJWTProvider(name="login"),))
    sidecar = known(intentions=(Intention(source_name="shop", action="allow", jwt=jwt),), config={"protocol": "http"})
    entry = JWTProviderConfigEntry(name="login", json_web_key_set=JSONWebKeySet(remote=RemoteJWKS(uri=uri)))
    return replace(sidecar, jwt_providers={"login": entry})


def cipher_suite(name):
    return known(mesh=MeshConfigEntry(tls=MeshTLSConfig(incoming=MeshDirectionalTLSConfig(cipher_suites=(name,)))))


LUA = {"Listener": "inbound", "Script": "x"}
#: A part of what the log says, and a proxy with an invalid value. Most of them are refused by a function of Python.
INVALID = {
    "base 8: 'rw'": lambda: upstream(local_bind_socket_path="/a", local_bind_socket_mode="rw"),
    "no socket mode 7777": lambda: upstream(local_bind_socket_path="/a", local_bind_socket_mode="7777"),
    "position 1: surrogates": lambda: upstream(local_bind_socket_path="/\udc80"),
    "interval is ignored": lambda: upstream(config={"passive_health_check": {"interval": "soon"}}),
    "inf is not a number": lambda: upstream(config={"connect_timeout_ms": float("inf")}),
    "no port 70000": lambda: known(local_service_port=70000),
    "surrogates not allowed": lambda: known(local_service_address="\udc80"),
    "Expecting value": lambda: known(config={"envoy_local_cluster_json": "nothing"}),
    "recursion depth": lambda: known(config={"envoy_public_listener_json": deep_listener_json()}),
    "-1 is out of range": lambda: cluster_json(per_connection_buffer_limit_bytes=-1),
    "string to float": lambda: cluster_json(common_lb_config={"healthy_panic_threshold": {"value": "half"}}),
    "too large to convert": lambda: cluster_json(common_lb_config={"healthy_panic_threshold": {"value": 10**400}}),
    "no cipher suite ROT13": lambda: cipher_suite("ROT13"),
    "Invalid IPv6 URL": lambda: key_server("https://[::1/keys"),
    "Port out of range": lambda: key_server("http://keys.example:70000"),
    "not a built-in extension": lambda: extension("other", {}),
    "error decoding": lambda: extension("lua", {"Script": [1]}),
    "malformed constraint": lambda: extension("lua", LUA, consul_version="new"),
    'invalid format for Target.URI "localhost:²"': lambda: extension(
        "ext-authz", {"Config": {"GrpcService": {"Target": {"URI": "localhost:²"}}}}
    ),
    "infinity to integer": lambda: patch("/connect_timeout/seconds", float("inf")),
}


class ErrorTests(SynchronousTestCase):
    def test_invalidValues(self):
        """
        For each invalid value in C{INVALID}, building the proxy's configuration reports the expected text and raises no
        exception.
        """
        for text, snapshot in INVALID.items():
            result = configuration(snapshot())
            self.assertIn(text, "\n".join([*result.problems, *result.closed, *result.missing]))

    def test_faultInExtension(self):
        """
        A L{ValueError} from the program's own code for an extension is treated as a fault, not as an invalid setting of
        the user.
        """
        self.patch(preparing, "lua", lambda name, script, **keywords: int("ours"))
        self.assertIn("ours", str(self.assertRaises(ValueError, configuration, extension("lua", LUA))))

    def test_oneError(self):
        """
        No module that builds Envoy's resources raises C{ValueError}, C{KeyError}, C{IndexError} or C{LookupError}
        explicitly.
        """
        folders = "features/envoy/resources", "connect/proxies", "connect/rbac"
        for path in [path for folder in folders for path in (PACKAGE / folder).rglob("*.py")]:
            self.assertNotRegex(path.read_text(), r"raise (Value|Key|Index|Lookup)Error", path.name)

    def test_reservedRouteNames(self):
        """A listener cannot ask for routes by a name that Envoy takes for all routes, or for a URL."""
        out = Output(known().proxy.options, WeakValueDictionary())
        http_connection_manager(out, "upstream", "http", "xdstp")
        for name in ("*", "xdstp:a"):
            self.assertRaises(BadSetting, http_connection_manager, out, "upstream", "http", name)

    def test_manyHeaders(self):
        """C{header_fields} accepts 1,000 added headers, but raises L{BadSetting} if one more header is set."""
        changes = HTTPHeaderModifiers(add={f"x-{at}": "x" for at in range(1000)})
        self.assertEqual(len(header_fields(changes, None)["request_headers_to_add"]), 1000)
        self.assertRaises(BadSetting, header_fields, replace(changes, set={"y": "y"}), None)
