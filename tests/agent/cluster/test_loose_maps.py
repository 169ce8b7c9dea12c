"""Each field of each C{Config} means the same in each form that Consul takes, through the API and a snapshot."""

from collections.abc import Callable
from typing import Any, NamedTuple

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.envoys import SECRET
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.net.tls.issued import authority, certificate_pem
from tests.providers.jwt_keys import PUBLIC
from tests.providers.vault.mock_vault import MockVault
from txconsul.api.methods.mesh.central_config import merge_proxy
from txconsul.cli.proxy.settings import read_service
from txconsul.connect.ca.ca_settings import AuthoritySettings, VaultConfig, read_vault_config, settings_for
from txconsul.connect.proxies.envoy_protobuf import CLUSTER
from txconsul.connect.proxies.proxy_config import proxy_settings, upstream_settings
from txconsul.connect.proxy_listeners import listeners_of
from txconsul.features.envoy.resources.bootstrap.options import BootstrapOptions, SocketAddress
from txconsul.features.envoy.resources.bootstrap.parts import read_parts
from txconsul.providers import jwt_method, kubernetes
from txconsul.providers.auth_methods import VerifiedMethod
from txconsul.providers.oidc.settings import OIDCSettings
from txconsul.providers.oidc.settings import read_settings as read_oidc
from txconsul.providers.vault.settings import read_settings as read_vault
from txconsul.records.catalog.proxy_config import XDS_KEYS, settings
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, Upstream
from txconsul.records.field_declarations import fields_of
from txconsul.records.mesh.service_config import OpaqueUpstreamConfig, ServiceConfigResponse
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName
from txconsul.records.weak_decode import read_config
from txconsul.testing.memory_agent import BEGAN_UTC

HOUR = 3600 * 10**9
CA_PEM = certificate_pem(authority("ca", ca=True)[0]).decode()


class Names(dict[str, Any]):
    """A map whose keys are the user's, so they have only one spelling."""


class Nanoseconds(int):
    """A duration, whose text has a unit."""


class Typed(int):
    """A number that cannot be a text."""


class Form(NamedTuple):
    """A way to write a map. @ivar only_mesh: whether Consul takes it only for proxies and their extensions."""

    key: Callable[[str], str] = str
    value: Callable[[Any], Any] = lambda value: value
    only_mesh: bool = False

    def of(self, value: Any) -> Any:
        """Return a map in this form."""
        key = str if isinstance(value, Names) else self.key
        return {key(name): self.value(self._nested(item)) for name, item in value.items()}

    def _nested(self, value: Any) -> Any:
        if isinstance(value, list):
            return [self._nested(item) for item in value]
        return self.of(value) if isinstance(value, dict) else value


def as_text(value: Any, integer: Callable[[int], str] = str) -> Any:
    """Return a number or a boolean as a text."""
    if isinstance(value, Nanoseconds):
        return f"{value}ns"
    return {int: integer, float: str, bool: str}.get(type(value), lambda same: same)(value)


def former_name(key: str) -> str:
    """Return the name from the time when there were only mesh gateways."""
    return key.replace("_gateway_bind", "_mesh_gateway_bind").replace("_gateway_no", "_mesh_gateway_no")


def without_underscores(key: str) -> str:
    """Return the name of Go's field, for the keys that have this spelling."""
    return key if key in BOOTSTRAP else key.title().replace("_", "")


FORMS = {
    "floats, as in Consul's snapshots": Form(value=lambda v: float(v) if isinstance(v, int) and v is not True else v),
    "texts": Form(value=as_text),
    "hexadecimal texts": Form(value=lambda value: as_text(value, hex)),
    "numbers for texts and booleans": Form(value=lambda v: 1.0 if v is True else float(v) if v == "4711" else v),
    "single values for lists": Form(value=lambda value: value[0] if isinstance(value, list) else value),
    "lists of one map": Form(value=lambda value: [value] if isinstance(value, dict) else value),
    "lower case": Form(key=str.lower),
    "upper case with the long s": Form(key=lambda key: key.upper().replace("S", "\u017f")),
    "lists of one value": Form(value=lambda value: value if isinstance(value, list) else [value], only_mesh=True),
    "former names": Form(key=former_name, only_mesh=True),
    "no underscores": Form(key=without_underscores, only_mesh=True),
}

CLAIMS = {
    "BoundAudiences": ["a"],
    "JWTSupportedAlgs": ["ES256"],
    "ClaimMappings": Names(Sub="4711"),
    "ListClaimMappings": Names(Groups="groups"),
}
DISCOVERY = {"OIDCDiscoveryURL": "https://issuer", "OIDCDiscoveryCACert": CA_PEM}
JWT = {**CLAIMS, "BoundIssuer": "4711", "ClockSkewLeeway": HOUR, "ExpirationLeeway": -1, "NotBeforeLeeway": 2 * HOUR}
OIDC = {
    **CLAIMS,
    **DISCOVERY,
    "OIDCClientID": "4711",
    "OIDCClientSecret": "4711",
    "OIDCClientUsePKCE": True,
    "VerboseOIDCLogging": True,
    "OIDCScopes": ["a"],
    "OIDCACRValues": ["b"],
    "OIDCLogoutURL": "https://issuer/logout",
    "AllowedRedirectURIs": ["https://ui/in"],
    "OIDCPostLogoutRedirectURIs": ["https://ui/out"],
}
#: Auth methods by their names, which begin with their types.
METHODS: dict[str, dict[str, Any]] = {
    "jwt-keys": {**JWT, "JWTValidationPubKeys": [PUBLIC]},
    "jwt-url": {"JWKSURL": "https://issuer/keys", "JWKSCACert": CA_PEM},
    "jwt-discovery": DISCOVERY,
    "kubernetes": {"Host": "4711", "CACert": CA_PEM, "ServiceAccountJWT": "a.b.c"},
    "oidc": OIDC,
}
CA = {
    "LeafCertTTL": Nanoseconds(HOUR // 2),
    "IntermediateCertTTL": Nanoseconds(900 * HOUR),
    "SkipValidate": True,
    "RootCertTTL": Nanoseconds(9000 * HOUR),
    "CSRMaxPerSecond": 70.5,
    "CSRMaxConcurrent": 3,
    "PrivateKeyType": "ec",
    "PrivateKeyBits": 384,
    "PrivateKey": "",
    "RootCert": "",
}
VAULT = {
    **CA,
    "Address": "http://vault:8200",
    "RootPKIPath": "4711",
    "IntermediatePKIPath": "dc1",
    "TLSSkipVerify": True,
    "TLSServerName": "4711",
    "Token": "",
    "Namespace": "",
    "RootPKINamespace": "",
    "IntermediatePKINamespace": "",
    "CAFile": "",
    "CAPath": "",
    "CertFile": "",
    "KeyFile": "",
    "AuthMethod": {"Type": "approle", "MountPath": "approle", "Params": Names(role_id="a-role", secret_id="a-secret")},
}
BOOTSTRAP = {
    "envoy_stats_tags": ["a=b"],
    "envoy_stats_flush_interval": "7s",
    "envoy_tracing_json": "{}",
    **{f"envoy_extra_{name}_json": "{}" for name in ("static_clusters", "static_listeners", "stats_sinks")},
    "envoy_prometheus_bind_addr": "0.0.0.0:9102",
    "envoy_stats_bind_addr": "0.0.0.0:9103",
}
PROXY = {
    "protocol": "http",
    "bind_address": "10.1.1.1",
    "bind_port": 2000,
    "max_inbound_connections": 11,
    "local_connect_timeout_ms": 12,
    "local_request_timeout_ms": 13,
    "local_idle_timeout_ms": 14,
    "handshake_timeout_ms": 15,
    "xds_fetch_timeout_ms": 16,
    "max_request_headers_kb": 17,
    "balance_inbound_connections": "exact_balance",
}
CUSTOM = {f"envoy_{name}_json": "{}" for name in ("public_listener", "local_cluster", "listener_tracing")}
GATEWAY = {
    "envoy_gateway_no_default_bind": True,
    "envoy_gateway_bind_tagged_addresses": True,
    "connect_timeout_ms": 21,
    "envoy_gateway_bind_addresses": Names(LAN={"address": "10.1.1.2", "port": 22}),
    **{f"envoy_gateway_remote_tcp_keepalive_{name}": 23 for name in ("time", "interval", "probes")},
    "envoy_gateway_remote_tcp_enable_keepalive": True,
    "envoy_dns_discovery_type": "strict_dns",
    "envoy_server_header_name": "4711",
}
UPSTREAM = {
    "protocol": "grpc",
    "connect_timeout_ms": 31,
    "balance_outbound_connections": "exact_balance",
    "envoy_listener_json": "{}",
    "envoy_cluster_json": "{}",
    "limits": {"max_connections": 32, "max_pending_requests": 33, "max_concurrent_requests": 34},
    "passive_health_check": {
        "interval": Nanoseconds(HOUR),
        "base_ejection_time": Nanoseconds(2 * HOUR),
        "max_failures": 35,
        "enforcing_consecutive_5xx": 36,
        "max_ejection_percent": 37,
    },
}
PROXIES = {
    "sidecar": {**PROXY, **BOOTSTRAP},
    "custom": {**CUSTOM, "envoy_suppress_envoy_headers": True, "txconsul_observe_calls": True},
    "gateway": GATEWAY,
}
PATCH = {
    "ResourceFilter": {"ResourceType": "cluster", "TrafficDirection": "outbound", "Services": [{"Name": "4711"}]},
    "Op": "add",
    "Path": "/per_connection_buffer_limit_bytes",
    "Value": Typed(41),
}
OVERRIDE = {"ProxyType": "connect-proxy", "Debug": True, "Patches": [PATCH]}


def meaning_of_proxy(proxy: dict[str, Any]) -> list[Any]:
    """Return what each reader makes of a proxy's registration."""
    config, upstream = proxy["Config"], proxy["Upstreams"][0]["Config"]
    upstreams = (Upstream(destination_name="db", local_bind_port=1, config=upstream),)
    service = NodeService(kind="connect-proxy", port=2, proxy=ConnectProxyConfig(config=config, upstreams=upstreams))
    options = BootstrapOptions("p", "web", "dc1", "", SocketAddress("a"), SocketAddress("b"), config=settings(config))
    builtin, problems = read_service({"Kind": "connect-proxy", "Port": 2, "Proxy": proxy})
    return [
        *(proxy_settings(config), upstream_settings(upstream), read_parts(options, print), builtin),
        *(sorted(map(sorted, problems)), list(map(str, listeners_of(service)))),
    ]


def meaning_of_method(name: str, config: dict[str, Any]) -> object:
    """Return the settings of an auth method."""
    if name == "oidc":
        return read_oidc(config)
    return read_config(kubernetes._Config if name == "kubernetes" else jwt_method._Config, config).valid(True)


class ExampleTests(SynchronousTestCase):
    """The examples are complete."""

    def test_allFields(self) -> None:
        """
        The examples have each field but OIDC's assertion, which has its own test since its key takes long to make.
        """
        records = (jwt_method._Config, kubernetes._Config, OIDCSettings, AuthoritySettings, VaultConfig)
        declared = {field.wire for record in records for field in fields_of(record)} | {*XDS_KEYS}
        given = {key for config in (*METHODS.values(), *PROXIES.values(), VAULT, UPSTREAM) for key in config}
        self.assertEqual(declared - given, {"OIDCClientAssertion"})

    def test_emptyFields(self) -> None:
        """
        The CA settings that are empty in the other examples, such as files and keys, are read equally in each form when
        they have a value.
        """
        given = {name: "4711" if value == "" else value for name, value in VAULT.items()}
        for name, form in FORMS.items():
            if not form.only_mesh:
                self.assertEqual(AuthoritySettings.read(form.of(given)), AuthoritySettings.read(given), name)
                self.assertEqual(read_vault_config(form.of(given)).valid(), read_vault_config(given).valid(), name)

    def test_valid(self) -> None:
        """The example settings of proxies and upstreams have no invalid or unused keys."""
        for read in (*map(proxy_settings, PROXIES.values()), upstream_settings(UPSTREAM)):
            self.assertEqual((read.problems, read.unused), ([], []))


class FormTests(MeshTestCase):
    """A form is applied to all fields at once."""

    def write_mesh(self, form: Form) -> None:
        """Register the proxies, and write the config entries."""
        for name, config in PROXIES.items():
            upstreams = [{"DestinationName": "db", "LocalBindPort": 1, "Config": form.of(UPSTREAM)}]
            proxy = {"DestinationServiceName": name, "Config": form.of(config), "Upstreams": upstreams}
            service = {"Kind": "connect-proxy", "Service": name, "Port": 2, "Proxy": proxy}
            self.ask("PUT", "catalog/register", {"Node": "n", "Address": "10.0.0.9", "Service": service})
        extension = {"Name": "builtin/property-override", "Arguments": form.of(OVERRIDE)}
        self.write("service-defaults", "web", EnvoyExtensions=[extension])

    def meaning_of_mesh(self) -> list[Any]:
        """Return the settings of the proxies, and which clusters of a new Envoy are patched."""
        services = self.ask("GET", "catalog/node/n").json()["Services"]
        clusters = self.connect()[0].has[CLUSTER]
        self.disconnect()
        limits = {name.split(".")[0]: one.get("per_connection_buffer_limit_bytes") for name, one in clusters.items()}
        self.assertEqual({name: limit for name, limit in limits.items() if limit}, {"4711": 41})
        return [meaning_of_proxy(services[name]["Proxy"]) for name in PROXIES]

    def write_methods(self, form: Form) -> None:
        """Create the auth methods in the documented form, or update them."""
        for name, config in METHODS.items():
            path = "acl/auth-method" if form == Form() else f"acl/auth-method/{name}"
            self.ask("PUT", path, {"Name": name, "Type": name.split("-")[0], "Config": form.of(config)})

    def meaning_of_methods(self) -> list[Any]:
        """Return the settings of the auth methods."""
        return [
            meaning_of_method(name, self.ask("GET", f"acl/auth-method/{name}").json()["Config"]) for name in METHODS
        ]

    def meaning_of_authority(self) -> list[Any]:
        """Return the settings of the CA, which must sign."""
        self.leaves += 1
        self.ask("GET", f"agent/connect/ca/leaf/web{self.leaves}")
        stored = self.ask("GET", "connect/ca/configuration").json()
        vault = stored["Provider"] == "vault" and read_vault(stored["Config"], True, {})
        return [settings_for(stored["Provider"], stored["Config"]), vault]

    def check(self, write: Callable[[Form], object], meaning: Callable[[], list[Any]], is_mesh: bool = False) -> None:
        """Write each form, and restore it. It must mean the same as the documented one."""
        write(Form())
        expected = meaning()
        for name, form in FORMS.items():
            if is_mesh or not form.only_mesh:
                write(form)
                self.assertEqual(meaning(), expected, name)
                server, headers = self.cluster["server1"], {"X-Consul-Token": SECRET}
                archive = server.ask("GET", "/v1/snapshot", headers=headers).body
                self.assertEqual(server.ask("PUT", "/v1/snapshot", archive, headers).status, 200)
                self.cluster.advance(1)
                self.assertEqual(meaning(), expected, f"{name}, restored")

    @slow
    def test_mesh(self) -> None:
        """
        Settings of proxies, upstreams, gateways and C{property-override} mean the same in each of C{FORMS}, also after
        the restore of a snapshot.
        """
        self.start()
        self.sidecar("4711", "other")
        self.check(self.write_mesh, self.meaning_of_mesh, is_mesh=True)

    @slow
    def test_authMethods(self) -> None:
        """
        The C{Config} of auth methods means the same in each form that applies to it, also after the restore of a
        snapshot.
        """
        self.patch(VerifiedMethod, "check", lambda method: succeed(None))
        self.start(acl=ACL)
        self.check(self.write_methods, self.meaning_of_methods)

    @slow
    def test_authorities(self) -> None:
        """
        The C{Config} of the built-in CA and of Vault means the same in each form that applies to it, also after the
        restore of a snapshot.
        """
        self.start()
        self.leaves = 0
        MockVault(self.cluster.wire.host("vault", "10.9.0.1"), lambda: BEGAN_UTC + self.cluster.clock.now)
        for provider, config in (("consul", CA), ("vault", VAULT)):

            def write(form: Form, provider: str = provider, config: Any = config) -> None:
                self.ask("PUT", "connect/ca/configuration", {"Provider": provider, "Config": form.of(config)})

            self.check(write, self.meaning_of_authority)
            self.assertEqual(self.meaning_of_authority()[0].intermediate_cert_ttl, 900 * HOUR)


class MergeTests(SynchronousTestCase):
    """A registration and the config entries may have different forms."""

    def merged(self, own: dict[str, Any], defaults: dict[str, Any]) -> tuple[object, object]:
        """Return the settings of a proxy and of its upstream, if both have these maps."""
        name = PeeredServiceName(service_name=ServiceName(name="db"))
        proxy = merge_proxy(
            ConnectProxyConfig(config=own, upstreams=(Upstream(destination_name="db", config=own),)),
            ServiceConfigResponse(
                proxy_config=defaults, upstream_configs=(OpaqueUpstreamConfig(upstream=name, config=defaults),)
            ),
        )
        return proxy_settings(proxy.config), upstream_settings(proxy.upstreams[0].config)

    def test_priority(self) -> None:
        """
        In each form, a proxy's own setting overrides the default from config entries, unless the own value is empty.
        """
        given = {**PROXY, **CUSTOM, **GATEWAY, **UPSTREAM}
        expected = self.merged(given, {})
        for name, form in FORMS.items():
            self.assertEqual(self.merged(form.of(given), dict.fromkeys(given, "other")), expected, name)
            for empty in ("", 0, None):
                self.assertEqual(self.merged(dict.fromkeys(given, empty), form.of(given)), expected, name)
            self.assertEqual(self.merged(form.of(dict.fromkeys(given, "")), given), expected, name)

    def test_addresses(self) -> None:
        """The fields of an address are merged in any spelling. The names of addresses are exact."""
        own = {"envoy_mesh_gateway_bind_addresses": {"lan": {"port": 1}}}
        defaults = {"envoy_gateway_bind_addresses": {name: {"Address": "::1", "Port": 2} for name in ("lan", "LAN")}}
        self.assertEqual(self.merged(own, defaults)[0].gateway.bind_addresses, {"lan": ("::1", 1), "LAN": ("::1", 2)})

    def test_gatewayMode(self) -> None:
        """The mesh gateway mode in the defaults of an upstream is read in each of C{FORMS}."""
        name = PeeredServiceName(service_name=ServiceName(name="db"))
        for form in FORMS.values():
            config = {"mesh_gateway": form.value(form.of({"Mode": "local"}))}
            defaults = ServiceConfigResponse(upstream_configs=(OpaqueUpstreamConfig(upstream=name, config=config),))
            proxy = merge_proxy(ConnectProxyConfig(upstreams=(Upstream(destination_name="db"),)), defaults)
            self.assertEqual(proxy.upstreams[0].mesh_gateway.mode, "local")
