"""The resources with extensions and with the user's JSON."""

import json
from typing import Any

from google.protobuf.json_format import MessageToDict, ParseDict
from google.protobuf.message_factory import GetMessageClass
from msgspec.structs import replace
from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.reading import content
from tests.features.envoy.resources.rules import HAS_RULES, real_descriptor
from tests.features.envoy.resources.snapshots import (
    DB,
    configuration,
    deep_listener_json,
    found,
    generated,
    instance,
    known,
    reach,
)
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE, URLS, encode
from txconsul.features.envoy.proxies.envoy_api import load_envoy_api
from txconsul.features.envoy.resources.envoy_json import JSON_CHARACTERS_MAX, NOT_INSTALLED, EnvoyAPI, parse_json
from txconsul.features.envoy.resources.extensions.required_script import refusing_on_errors
from txconsul.features.envoy.resources.extensions.versions import satisfies
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar
from txconsul.features.envoy.resources.kinds.transparent_proxy import Outbound
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy.fields import message as api_message
from txconsul.records.peering import PeerTrust

PUBLIC, UPSTREAM = "public_listener:0.0.0.0:20000", "db:127.0.0.1:9000"
#: The HTTP filters of a sidecar's intentions.
INTENTIONS = ["intentions", "later_denies", "rbac", "dot_segments"]
LOCAL = {"Target": {"URI": "127.0.0.1:9191"}}
TCP = {"name": "tcp", "typed_config": {"@type": URLS["TcpProxy"], "stat_prefix": "own", "cluster": "local_app"}}
ADDRESS = {"socket_address": {"address": "127.0.0.1", "port_value": 1}}


def extension(name: str, required: bool = False, **arguments: Any) -> EnvoyExtension:
    """A built-in extension."""
    return EnvoyExtension(name=f"builtin/{name}", required=required, arguments=arguments)


def sidecar(*extensions: EnvoyExtension, protocol: str = "http", **proxy: Any) -> Sidecar:
    """A sidecar with the upstream C{db}. Both have this protocol."""
    db = reach(compiled("db", HTTP) if protocol == "http" else compiled("db"), instance("10.0.0.1"))
    return known(db, envoy_extensions=extensions, config={"protocol": protocol}, **proxy)


def filter_names(chain: Any) -> list[str]:
    """Return the short names of a chain's HTTP filters, or else of its network filters."""
    filters = found(chain, "http_filters") or [chain.get("filters", [])]
    return [one["name"].partition("~")[0].rpartition(".")[2] for one in filters[0]]


def patch(kind: str, path: str, value: object = None, direction: str = "outbound", *services: str) -> dict[str, Any]:
    """A patch, which removes the field if there is no value."""
    chosen = {"ResourceType": kind, "TrafficDirection": direction, "Services": [{"Name": name} for name in services]}
    return {"ResourceFilter": chosen, "Op": "remove" if value is None else "add", "Path": path, "Value": value}


def real_api() -> EnvoyAPI:
    """Envoy's own definitions."""
    if not HAS_RULES:
        raise SkipTest("xds-protos is not installed")
    return load_envoy_api()


def as_envoy_reads(url: str, data: bytes) -> Any:
    """Decode a message with Envoy's own definitions."""
    return MessageToDict(GetMessageClass(real_descriptor(url)).FromString(data), preserving_proto_field_name=True)


class FilterTests(SynchronousTestCase):
    """Extensions that add filters and logs."""

    def test_closed(self) -> None:
        """Listeners stay closed if an extension that can restrict them, or a required one, cannot be applied."""
        no_upstream = {"GrpcService": {"Target": {"Service": {"Name": "other"}}}}
        nowhere = {"Location": "AfterLastMatch", "FilterName": "other"}
        script = extension("lua", Listener="inbound", Script="x")
        for one, protocol, closed in (
            (extension("ext-authz"), "tcp", [PUBLIC]),
            (extension("ext-authz", Config={"HttpService": LOCAL}), "tcp", [PUBLIC]),
            (extension("ext-authz", Config=no_upstream, ListenerType="outbound"), "http", [UPSTREAM]),
            (extension("ext-authz", Config={"HttpService": LOCAL}, InsertOptions=nowhere), "http", [PUBLIC]),
            (extension("wasm", ListenerType="sideways"), "tcp", [PUBLIC, UPSTREAM]),
            (replace(script, envoy_version="> 1"), "http", [PUBLIC]),
            (replace(script, consul_version="< 1", required=True), "http", []),
            (replace(script, required=True), "tcp", []),
            (extension("otel-access-logging", Config=no_upstream), "http", []),
            (extension("aws/lambda", ARN="a"), "http", []),
            (extension("aws/lambda", True, ARN="a"), "http", [PUBLIC, UPSTREAM]),
        ):
            result = configuration(sidecar(one, protocol=protocol))
            self.assertEqual([line.partition(": ")[0] for line in result.closed], closed, one)
            self.assertEqual(result.resources[LISTENER].keys(), {PUBLIC, UPSTREAM} - {*closed})
            self.assertIn(one.name, str(result.closed or result.missing))

    def test_laterVariable(self) -> None:
        """The doctor gets the name of a variable that the proxy's Envoy lacks, with only the extension that has it."""
        service = LOCAL | {"InitialMetadata": [{"Key": "a", "Value": "%REQUEST_HEADER(secret)%"}]}
        script = extension("lua", Listener="inbound", Script="x")
        snapshot = sidecar(extension("ext-authz", Config={"GrpcService": service}), script)
        result = configuration(replace(snapshot, proxy=replace(snapshot.proxy, envoy_version="1.36.2")))
        text = "sends the variable REQUEST_HEADER as text, since it needs a later Envoy than 1.36.2"
        self.assertEqual(result.skipped, [f"the extension builtin/ext-authz {text}"])

    def test_restricted(self) -> None:
        """An upstream's listener is marked as restricted only for an extension that can refuse outbound traffic."""
        other = extension("property-override", Patches=[patch("listener", "/stat_prefix", "x")])
        for direction in ("inbound", "outbound"):
            one = extension("ext-authz", Config={"GrpcService": LOCAL}, ListenerType=direction)
            listeners = configuration(sidecar(one, other)).resources[LISTENER]
            self.assertEqual(listeners[UPSTREAM].is_restricted, direction == "outbound")

    def test_nameOfExposedPath(self) -> None:
        """
        An upstream whose name begins with C{exposed_path} still gets the filter of an outbound C{ext-authz} extension.
        """
        one = extension("ext-authz", Config={"GrpcService": LOCAL}, ListenerType="outbound")
        listeners = generated(known(reach(compiled("exposed_path_a")), envoy_extensions=(one,)))[LISTENER]
        (chain,) = listeners["exposed_path_a:127.0.0.1:9000"]["filter_chains"]
        self.assertEqual(filter_names(chain), ["ext_authz", "tcp_proxy"])

    def test_positions(self) -> None:
        """A filter goes where C{InsertOptions} say, but never after the router, or between the intentions' filters."""
        for location, at in (("", 5), ("First", 0), ("Last", 5), ("BeforeFirstMatch", 0), ("AfterLastMatch", 3)):
            options = {"Location": location, "FilterName": "envoy.filters.http.rbac"}
            one = extension("ext-authz", Config={"GrpcService": LOCAL}, InsertOptions=options)
            self.assertEqual(filter_names(generated(sidecar(one))[LISTENER][PUBLIC]).index("ext_authz"), at)

    def test_transparentProxy(self) -> None:
        """Chains without TLS, and the chain for addresses outside the mesh, get the filter or are closed."""
        for service, expected in (("GrpcService", ["ext_authz", "tcp_proxy"]), ("HttpService", [])):
            both = [extension("ext-authz", Config={service: LOCAL}, ListenerType=to) for to in ("inbound", "outbound")]
            snapshot = sidecar(*both, mode="transparent", mutual_tls_mode="permissive")
            listeners = generated(replace(snapshot, outbound=Outbound()))[LISTENER]
            with_tls, without_tls = listeners[PUBLIC]["filter_chains"]
            self.assertIn("ext_authz", filter_names(with_tls))
            self.assertEqual(filter_names(without_tls), expected)
            outbound = listeners.get("outbound_listener:127.0.0.1:15001", {})
            self.assertEqual(filter_names(outbound.get("default_filter_chain", {})), expected)

    def test_kinds(self) -> None:
        """A script for API gateways does not apply to a sidecar."""
        script = extension("lua", ProxyType="api-gateway", Listener="outbound", Script="x")
        self.assertEqual(generated(sidecar(script)), generated(sidecar()))

    def test_optionalScript(self) -> None:
        """A script that is not required reaches Envoy unchanged, so its errors refuse no request."""
        listener = generated(sidecar(extension("lua", Listener="inbound", Script="run()")))[LISTENER][PUBLIC]
        self.assertEqual(found(listener, "default_source_code"), [{"inline_string": "run()"}])

    def test_requiredScript(self) -> None:
        """A required script reaches Envoy inside the code that refuses a request after an error."""
        listener = generated(sidecar(extension("lua", True, Listener="inbound", Script="run()")))[LISTENER][PUBLIC]
        self.assertEqual(found(listener, "default_source_code"), [{"inline_string": refusing_on_errors("run()")}])

    def test_twoTargets(self) -> None:
        """Two C{ext-authz} extensions with different target ports each get their own cluster, with that port."""
        both = [extension("ext-authz", Config={"HttpService": {"Target": {"URI": f":{port}"}}}) for port in (1, 2)]
        resources = generated(sidecar(*both))
        clusters = [uri["cluster"] for uri in found(resources[LISTENER][PUBLIC], "server_uri")]
        self.assertEqual([found(resources[CLUSTER][name], "port_value") for name in clusters], [[1, 1], [2, 2]])
        self.assertNotIn("connect_timeout", resources[CLUSTER][clusters[0]])

    def test_weightZero(self) -> None:
        """
        If an C{ext-authz} service has a splitter, the authorization requests go to a target that gets traffic, not to
        one that only a split with the weight 0 leads to.
        """
        route = {"Match": {"HTTP": {"PathPrefix": "/old"}}, "Destination": {"Service": "old"}}
        router = {"Kind": "service-router", "Name": "db", "Routes": [route]}
        authz = extension("ext-authz", Config={"GrpcService": {"Target": {"Service": {"Name": "db"}}}})
        for weights, more, expected in (
            ({"db": 0, "newer": 100}, [], "newer"),
            ({"db": 0.01, "newer": 99.99}, [], "db"),
            ({"old": 0, "newer": 100}, [], "newer"),
            ({"old": 0, "newer": 100}, [router], "old"),
        ):
            splits = [{"Service": name, "Weight": weight} for name, weight in weights.items()]
            chain = compiled("db", HTTP, {"Kind": "service-splitter", "Name": "db", "Splits": splits}, *more)
            listener = generated(known(reach(chain), envoy_extensions=(authz,)))[LISTENER][PUBLIC]
            self.assertEqual([name.partition(".")[0] for name in found(listener, "cluster_name")], [expected], weights)

    def test_twoRoutesToOneTarget(self) -> None:
        """An C{ext-authz} service gets the authorization requests also if two of its routes lead to one target."""
        router = {"Kind": "service-router", "Name": "db", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/slow"}}}]}
        authz = extension("ext-authz", Config={"GrpcService": {"Target": {"Service": {"Name": "db"}}}})
        listeners = generated(known(reach(compiled("db", HTTP, router)), envoy_extensions=(authz,)))[LISTENER]
        self.assertEqual(found(listeners, "cluster_name"), [DB])

    def test_arguments(self) -> None:
        """
        The arguments of the extensions C{ext-authz}, C{otel-access-logging} and C{wasm} appear in the public listener,
        when that is decoded with Envoy's own definitions.
        """
        real_api()
        headers, matchers = [{"Key": "k", "Value": "v"}], [{"Prefix": "x-", "IgnoreCase": True}, {"SafeRegex": "a+"}]
        http = {**LOCAL, "AuthorizationRequest": {"AllowedHeaders": matchers, "HeadersToAdd": headers}}
        body = {"MaxRequestBytes": 9, "AllowPartialMessage": True}
        authz = {"HttpService": http, "StatusOnError": 417, "WithRequestBody": body, "MetadataContextNamespaces": ["n"]}
        grpc = {"Target": {"Service": {"Name": "db"}}, "Authority": "logs", "InitialMetadata": headers}
        retries = {"NumRetries": 3, "RetryBackOff": {"BaseInterval": "2s"}}
        log = {"GrpcService": grpc, "BufferFlushInterval": 10**8, "RetryPolicy": retries}
        log["ResourceAttributes"] = {"a": 1.5}
        remote = {"HttpURI": {"Service": {"Name": "db"}, "URI": "http://db/m"}, "SHA256": "00", "RetryPolicy": retries}
        machine = {"VmID": "vm", "Code": {"Remote": remote}, "EnvironmentVariables": {"KeyValues": {"A": "b"}}}
        capabilities = {"AllowedCapabilities": {"proxy_log": {}}}
        plugin = {"RootID": "root", "VmConfig": machine, "CapabilityRestrictionConfiguration": capabilities}
        snapshot = sidecar(
            extension("ext-authz", Config=authz),
            extension("otel-access-logging", Config=log),
            extension("wasm", Protocol="http", ListenerType="inbound", PluginConfig={**plugin, "Configuration": "c"}),
        )
        generated(snapshot)
        listener = as_envoy_reads(LISTENER, content(configuration(snapshot).resources[LISTENER][PUBLIC]))
        for key, expected in {
            "status_on_error": [{"code": "ExpectationFailed"}],
            "failure_mode_allow": [],
            "patterns": [[{"prefix": "x-", "ignore_case": True}, {"safe_regex": {"regex": "a+"}}]],
            "headers_to_add": [[{"key": "k", "value": "v"}]],
            "with_request_body": [{"max_request_bytes": 9, "allow_partial_message": True}],
            "metadata_context_namespaces": [["n", "consul"]],
            "envoy_grpc": [{"cluster_name": DB, "authority": "logs"}],
            "buffer_flush_interval": ["0.100s"],
            "base_interval": ["2s", "2s"],
            "double_value": [1.5],
            "http_uri": [{"uri": "http://db/m", "cluster": DB, "timeout": "1s"}],
            "vm_id": ["vm"],
            "root_id": ["root"],
            "key_values": [{"A": "b"}],
            "allowed_capabilities": [{"proxy_log": {}}],
            "configuration": [{"@type": URLS["TypedString"], "value": "c"}],
        }.items():
            self.assertEqual(found(listener, key), expected, key)

    def test_versions(self) -> None:
        """C{satisfies} evaluates version constraints such as C{!=}, C{>} and C{~>} in the syntax of go-version."""
        for constraint in ("1.21.4", "= v1.21.4", "!= 1.21", "> 1.9, <= 2", "~> 1.20", "~> 1.21.1", "> 1.21.4-rc1"):
            self.assertTrue(satisfies("1.21.4", constraint), constraint)
        for constraint in ("1.21", "> 1.21.4", ">= 1, < 1.3", "~> 1.20.0", "~> 1.22", "1.21.4-rc1"):
            self.assertFalse(satisfies("1.21.4", constraint), constraint)


class PlainInstallationTests(SynchronousTestCase):
    """The fields of the examples in Consul's documentation need no extra."""

    def test_patches(self) -> None:
        """
        C{property-override} can set each field of a cluster's outlier detection without the optional package
        C{xds-protos}.
        """
        values = {"number": 7, "bool": True, "Duration": {"seconds": 7}}
        fields = api_message("OutlierDetection").fields
        patches = [patch("cluster", f"/outlier_detection/{name}", values[kind]) for name, kind in fields.items()]
        cluster = generated(sidecar(extension("property-override", Patches=patches)))[CLUSTER][DB]
        self.assertEqual(cluster["outlier_detection"].keys(), fields.keys())

    def test_json(self) -> None:
        """
        A user's JSON with a circuit breaker's C{priority} or a retry's C{per_try_timeout} is parsed without the
        optional package C{xds-protos}.
        """
        routes = [{"route": {"retry_policy": {"per_try_timeout": "1s"}}}]
        for message, fields in (
            ("Cluster", {"circuit_breakers": {"thresholds": [{"priority": "DEFAULT"}]}}),
            ("RouteConfiguration", {"virtual_hosts": [{"routes": routes}]}),
        ):
            self.assertEqual(parse_json(NOT_INSTALLED, message, json.dumps({"@type": URLS[message], **fields})), fields)


class PropertyOverrideTests(SynchronousTestCase):
    """See L{txconsul.features.envoy.resources.extensions.property_override}."""

    def test_patches(self) -> None:
        """Each patch changes only the resources that it selects."""
        patches = [
            patch("cluster", "/outlier_detection/max_ejection_percent", 17.0, "outbound", "db"),
            patch("cluster", "/connect_timeout/nanos", 5 * 10**8),
            patch("cluster", "/lb_policy", "RANDOM", "outbound", "other"),
            patch("cluster", "/common_lb_config"),
            patch("cluster", "/upstream_connection_options/tcp_keepalive", {"keepalive_probes": 2}, "inbound"),
            patch("listener", "/stat_prefix", "own", "outbound", "db"),
            patch("route", "/validate_clusters/value", True, "inbound"),
        ]
        expected = generated(sidecar())
        expected[CLUSTER][DB] |= {"outlier_detection": {"max_ejection_percent": 17}, "connect_timeout": "5.500000000s"}
        del expected[CLUSTER][DB]["common_lb_config"]
        expected[CLUSTER]["local_app"]["upstream_connection_options"] = {"tcp_keepalive": {"keepalive_probes": 2}}
        expected[LISTENER][UPSTREAM]["stat_prefix"] = "own"
        found(expected[LISTENER][PUBLIC], "route_config")[0]["validate_clusters"] = True
        self.assertEqual(generated(sidecar(extension("property-override", Patches=patches))), expected)

    def test_failover(self) -> None:
        """A patch for a service also changes the clusters of its failover targets."""
        chain = compiled("db", {"Kind": "service-resolver", "Name": "db", "Failover": {"*": {"Service": "other"}}})
        patches = [patch("cluster", "/connect_timeout/seconds", 9, "outbound", "db")]
        there = generated(known(reach(chain), envoy_extensions=(extension("property-override", Patches=patches),)))
        self.assertEqual([one["connect_timeout"] for name, one in there[CLUSTER].items() if DB in name], ["9s"] * 3)

    def test_headerThatMustStay(self) -> None:
        """A patch is skipped if it removes a header for which Envoy would reject the listener."""
        for header in ("Host", ":path", "a\nb"):
            patches = [patch("route", "/request_headers_to_remove", ["cookie", header], "inbound")]
            snapshot = sidecar(extension("property-override", Patches=patches))
            self.assertEqual(generated(snapshot), generated(sidecar()))
            self.assertIn("cannot remove the header", str(configuration(snapshot)))

    def test_removableHeaders(self) -> None:
        """A patch can remove other headers, also those whose names contain C{host}."""
        headers = ["cookie", "x-forwarded-host", "hostname"]
        patches = [patch("route", "/request_headers_to_remove", headers, "inbound")]
        listener = generated(sidecar(extension("property-override", Patches=patches)))[LISTENER][PUBLIC]
        self.assertEqual(found(listener, "route_config")[0]["request_headers_to_remove"], headers)

    def test_otherFields(self) -> None:
        """
        If a patch names a field that the built-in tables lack, no patch is applied and the log names C{xds-protos}.
        With that package's definitions, the patches take effect.
        """
        patches = [
            patch("cluster", "/lb_policy", "RANDOM"),
            patch("cluster", "/common_http_protocol_options", {"max_headers_count": 7.0}),
            patch("cluster", "/common_http_protocol_options/idle_timeout/seconds", 3),
            patch("cluster", "/common_http_protocol_options/max_headers_count"),
            patch("cluster-load-assignment", "/policy/endpoint_stale_after", {"seconds": 9}),
            patch("route", "/internal_only_headers", ["x-a"]),
        ]
        snapshot = sidecar(extension("property-override", Patches=patches))
        self.assertEqual(generated(snapshot), generated(sidecar()))
        self.assertIn("xds-protos", configuration(snapshot).missing[0])

        proxy = replace(snapshot.proxy, options=replace(snapshot.proxy.options, envoy_api=real_api()))
        resources = configuration(replace(snapshot, proxy=proxy)).resources
        cluster, endpoints, routes = (
            as_envoy_reads(url, content(resources[url][name]))
            for url, name in ((CLUSTER, DB), (ENDPOINT, DB), (ROUTE, "db"))
        )
        self.assertEqual(cluster["common_http_protocol_options"], {"idle_timeout": "3s"})
        self.assertEqual(endpoints["policy"]["endpoint_stale_after"], "9s")
        self.assertEqual(routes["internal_only_headers"], ["x-a"])


class OwnJSONTests(SynchronousTestCase):
    """The C{envoy_..._json} settings."""

    def listener(self, **fields: Any) -> str:
        """The JSON of a listener with the name C{own}."""
        return json.dumps({"@type": LISTENER, "name": "own", "address": ADDRESS, **fields})

    def test_publicListener(self) -> None:
        """
        In a user's own public listener, every filter chain and every list of HTTP filters starts with the filters of
        the intentions. Every chain requires a client certificate, even one with its own transport socket.
        """
        router = [{"name": "router", "typed_config": {"@type": URLS["Router"]}}]
        manager = {"@type": URLS["HttpConnectionManager"], "stat_prefix": "own", "route_config": {}}
        manager |= {"http_filters": router, "upgrade_configs": [{"upgrade_type": "websocket", "filters": router}]}
        chains = [{"filters": [{"name": "http", "typed_config": manager}]}, {"filters": [TCP]}]
        default = {"filters": [TCP], "transport_socket": {"name": "raw_buffer"}}
        text = self.listener(filter_chains=chains, default_filter_chain=default)
        script = extension("lua", Listener="inbound", Script="x")
        config = {"protocol": "http", "Envoy_Public_Listener_JSON": text}
        listener = generated(known(config=config, envoy_extensions=(script,)))[LISTENER]["own"]
        chains = [*listener["filter_chains"], listener["default_filter_chain"]]
        http = [*INTENTIONS, "lua", "router"]
        self.assertEqual([*map(filter_names, chains)], [http, ["rbac", "tcp"], ["rbac", "tcp"]])
        self.assertEqual(filter_names(found(listener, "upgrade_configs")[0][0]), http)
        self.assertEqual(found(chains, "require_client_certificate"), [True] * 3)
        self.assertEqual(found(chains, "normalize_path"), [True])

    def test_peers(self) -> None:
        """
        If a sidecar has peers, a user's own public listener gets the mode C{APPEND_FORWARD} for the header with client
        certificates.
        """
        manager = {"@type": URLS["HttpConnectionManager"], "stat_prefix": "own", "route_config": {}}
        text = self.listener(filter_chains=[{"filters": [{"name": "http", "typed_config": manager}]}])
        peer = PeerTrust(name="far", trust_domain="far.consul", root_pems=("ROOT",))
        snapshot = replace(known(config={"protocol": "http", "envoy_public_listener_json": text}), peers=[peer])
        self.assertEqual(found(generated(snapshot)[LISTENER], "forward_client_cert_details"), ["APPEND_FORWARD"])

    def test_callersHeader(self) -> None:
        """With peers too, the service gets a caller's C{x-forwarded-client-cert} only if the listener forwards it."""
        peer = PeerTrust(name="east", trust_domain="far", root_pems=("ROOT",))
        for given, mode, is_removed in (
            (None, "APPEND_FORWARD", True),
            ("SANITIZE", "APPEND_FORWARD", True),
            (0, "APPEND_FORWARD", True),
            ("SANITIZE_SET", "SANITIZE_SET", False),
            ("APPEND_FORWARD", "APPEND_FORWARD", False),
            ("ALWAYS_FORWARD_ONLY", "APPEND_FORWARD", False),
        ):
            manager = {"@type": URLS["HttpConnectionManager"], "stat_prefix": "own", "route_config": {}}
            filters = [{"name": "http", "typed_config": {**manager, "forward_client_cert_details": given}}]
            text = self.listener(filter_chains=[{"filters": filters}])
            snapshot = replace(known(config={"protocol": "http", "envoy_public_listener_json": text}), peers=[peer])
            listeners = generated(snapshot)[LISTENER]
            self.assertEqual(found(listeners, "forward_client_cert_details"), [mode])
            self.assertEqual(filter_names(listeners), [*INTENTIONS, "header_mutation"] if is_removed else INTENTIONS)
            self.assertEqual("SANITIZE_SET" in str(configuration(snapshot).problems), given == "SANITIZE_SET")

    def test_replacedSettings(self) -> None:
        """The log names the settings that the user's public listener lacks."""
        config = {"envoy_public_listener_json": self.listener(), "max_inbound_connections": 5}
        (line,) = configuration(known(config=config, mode="transparent", mutual_tls_mode="permissive")).missing
        self.assertIn("does not get MutualTLSMode permissive, max_inbound_connections", line)

    def test_invalid(self) -> None:
        """
        If a user's JSON for the public listener or an upstream's listener is invalid, that listener stays closed, and
        the log says why.
        """
        for text, why in (
            ("{}", "@type"),
            ({"name": "own"}, "expected a string"),
            (deep_listener_json(), "recursion"),
            (" " * (JSON_CHARACTERS_MAX + 1), "longer than"),
            (self.listener(filter_chains={}), "Listener.filter_chains: expected a list"),
            (self.listener(per_connection_buffer_limit_bytes=-1), "out of range"),
            (self.listener(statPrefix="a", stat_prefix="b"), "twice"),
            (self.listener(freebind=True), "xds-protos"),
        ):
            db = reach(compiled("db"), config={"envoy_listener_json": text})
            result = configuration(known(db, config={"envoy_public_listener_json": text}))
            self.assertEqual(result.resources[LISTENER], {})
            self.assertEqual([why in line for line in result.closed], [True, True], result.closed)

    def test_upstream(self) -> None:
        """
        An upstream's own JSON replaces its cluster and listener, and that cluster still gets TLS and the instances. If
        the service has a resolver, both JSON settings are ignored and reported.
        """
        cluster = {"@type": CLUSTER, "name": "own", "type": 3, "edsClusterConfig": {"edsConfig": {"ads": {}}}}
        config = {"envoy_cluster_json": json.dumps(cluster), "envoy_listener_json": self.listener()}
        resources = generated(known(reach(compiled("db"), instance("10.0.0.1"), config=config)))
        self.assertEqual([{*resources[url]} for url in (CLUSTER, LISTENER)], [{"local_app", "own"}, {PUBLIC, "own"}])
        self.assertEqual(found(resources[CLUSTER]["own"], "sni"), [DB])
        self.assertEqual(found(resources[ENDPOINT]["own"], "port_value"), [21000])

        resolver = {"Kind": "service-resolver", "Name": "db", "ConnectTimeout": "1s"}
        result = configuration(known(reach(compiled("db", resolver), config=config)))
        self.assertEqual(({*result.resources[LISTENER]}, len(result.missing)), ({PUBLIC, UPSTREAM}, 2))

    def test_sameAsLibrary(self) -> None:
        """Declared and other fields, at any depth, give the message that Google's library reads from the JSON."""
        api = real_api()
        cors = {
            "name": "cors",
            "typedConfig": {"@type": "type.googleapis.com/envoy.extensions.filters.http.cors.v3.Cors"},
        }
        routes = {"virtual_hosts": [{"name": "a", "routes": [{"direct_response": {"status": 204}}]}]}
        manager = {"@type": URLS["HttpConnectionManager"], "codec_type": "HTTP3", "http_filters": [cors]}
        manager |= {"route_config": routes, "requestTimeout": "1.5s", "max_request_headers_kb": "60", "via": None}
        fields = {"freebind": True, "filterChains": [{"name": "a", "filters": [{"typed_config": manager}, TCP]}]}
        text = json.dumps({"@type": LISTENER, **fields})
        real = ParseDict(fields, GetMessageClass(real_descriptor(LISTENER))())
        self.assertEqual(
            as_envoy_reads(LISTENER, encode("Listener", parse_json(api, "Listener", text))),
            as_envoy_reads(LISTENER, real.SerializeToString()),
        )
        self.assertRaises(ValueError, parse_json, NOT_INSTALLED, "Listener", text)
        error = self.assertRaises(
            ValueError, parse_json, api, "Listener", self.listener(filter_chains=[{"filtres": []}])
        )
        self.assertIn("Listener.filter_chains.filtres", str(error))
