"""Envoy's configuration for a sidecar proxy."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import ENTRIES, HERE, HTTP, compiled
from tests.features.envoy.resources.snapshots import DB, configuration, found, generated, instance, known, reach
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import (
    ExposeConfig,
    ExposePath,
    PeeringServiceMeta,
    ServiceAddress,
    ServiceConnect,
    Weights,
)
from txconsul.records.config_entry.mesh import (
    MeshConfigEntry,
    MeshDirectionalHTTPConfig,
    MeshDirectionalTLSConfig,
    MeshHTTPConfig,
    MeshTLSConfig,
    RequestNormalizationMeshConfig,
)
from txconsul.records.mesh.intentions import Intention

GRPC = {"protocol": "grpc", "max_inbound_connections": 5}


class ResourcesTests(SynchronousTestCase):
    """See L{txconsul.features.envoy.resources.kinds.sidecar.Sidecar}."""

    def test_bytes(self) -> None:
        """
        A TCP upstream gets a local listener, endpoints with their health, and a cluster that presents the proxy's
        certificate and verifies the service's identity. There are no HTTP routes.
        """
        there = generated(known(reach(compiled("db"), instance("10.0.0.1"), instance("10.0.0.2", "critical"))))
        self.assertEqual([*there[CLUSTER]], ["local_app", DB])
        context = there[CLUSTER][DB]["transport_socket"]["typed_config"]
        self.assertEqual(context["sni"], DB)
        checked = context["common_tls_context"]["combined_validation_context"]
        self.assertEqual(
            checked["default_validation_context"]["match_typed_subject_alt_names"],
            [{"san_type": "URI", "matcher": {"exact": "spiffe://t.consul/ns/default/dc/dc1/svc/db"}}],
        )
        roots = there[SECRET][checked["validation_context_sds_secret_config"]["name"]]
        self.assertEqual(roots["validation_context"], {"trusted_ca": {"inline_string": "ONE\nTWO\n"}})
        (leaf,) = context["common_tls_context"]["tls_certificate_sds_secret_configs"]
        self.assertEqual(there[SECRET][leaf["name"]]["tls_certificate"]["private_key"], {"inline_string": "KEY"})
        ends = there[ENDPOINT][DB]["endpoints"][0]["lb_endpoints"]
        self.assertEqual(
            [(one["endpoint"]["address"]["socket_address"]["address"], one["health_status"]) for one in ends],
            [("10.0.0.1", "HEALTHY"), ("10.0.0.2", "UNHEALTHY")],
        )
        out = there[LISTENER]["db:127.0.0.1:9000"]
        self.assertEqual(out["address"]["socket_address"], {"address": "127.0.0.1", "port_value": 9000})
        (only,) = out["filter_chains"][0]["filters"]
        self.assertEqual(only["typed_config"]["cluster"], DB)
        self.assertEqual(there[ROUTE], {})

    def test_public(self) -> None:
        """Incoming connections need a certificate of the mesh, and then the intentions are checked first."""
        allowed = Intention(source_name="api", action="allow")
        (chain,) = generated(known(intentions=(allowed,)))[LISTENER]["public_listener:0.0.0.0:20000"]["filter_chains"]
        context = chain["transport_socket"]["typed_config"]
        self.assertTrue(context["require_client_certificate"])
        validation = context["common_tls_context"]["combined_validation_context"]
        self.assertEqual(validation["validation_context_sds_secret_config"]["name"], "roots")
        rules, proxy = [one["typed_config"] for one in chain["filters"]]
        self.assertEqual([*rules["rules"]["policies"]], ["consul-intentions-layer4"])
        self.assertEqual(proxy["cluster"], "local_app")

    def test_publicHTTP(self) -> None:
        """The public listener of an HTTP service checks the intentions before it routes, and normalizes paths."""
        (chain,) = generated(known(config={"protocol": "http"}))[LISTENER]["public_listener:0.0.0.0:20000"][
            "filter_chains"
        ]
        (only,) = chain["filters"]
        *_, first, _, metadata, last = only["typed_config"]["http_filters"]
        self.assertEqual(found(metadata, "key"), ["trust-domain", "partition", "namespace", "datacenter", "service"])
        self.assertEqual((first["name"], last["name"]), ("envoy.filters.http.rbac", "envoy.filters.http.router"))
        self.assertTrue(only["typed_config"]["normalize_path"])

    def test_grpc(self) -> None:
        """
        The public listener of a gRPC service checks the connection limit first, and has the filters for gRPC statistics
        and HTTP/1.1 clients before those of the intentions. A gRPC upstream's listener has three HTTP filters.
        """
        there = generated(known(reach(compiled("api", HTTP, setting=HERE._replace(protocol="grpc"))), config=GRPC))
        limit, served = there[LISTENER]["public_listener:0.0.0.0:20000"]["filter_chains"][0]["filters"]
        self.assertEqual(limit["typed_config"]["max_connections"], 5)
        names = ["grpc_stats", "grpc_http1_bridge", "intentions", "later_denies", "rbac", "dot_segments", "router"]
        filters = served["typed_config"]["http_filters"]
        self.assertEqual([one["name"].rpartition(".")[2].partition("~")[0] for one in filters], names)
        (out,) = there[LISTENER]["api:127.0.0.1:9000"]["filter_chains"][0]["filters"]
        self.assertEqual(len(out["typed_config"]["http_filters"]), 3)

    def test_routes(self) -> None:
        """
        A router's match, rewrite, timeout, retries and header changes become Envoy routes, followed by a route with the
        splitter's weights. A service with a failover gets an aggregate cluster of its targets.
        """
        chain = compiled(
            "api",
            HTTP,
            {
                "Kind": "service-router",
                "Name": "api",
                "Routes": [
                    {
                        "Match": {"HTTP": {"PathPrefix": "/a", "QueryParam": [{"Name": "q", "Present": True}]}},
                        "Destination": {
                            "Service": "two",
                            "PrefixRewrite": "/",
                            "RequestHeaders": {"Add": {"a": "1"}, "Set": {"s": "2"}, "Remove": ["r"]},
                            "NumRetries": 3,
                            "RequestTimeout": "3s",
                        },
                    }
                ],
            },
            {"Kind": "service-splitter", "Name": "api", "Splits": [{"Weight": 90}, {"Weight": 10, "Service": "two"}]},
            {"Kind": "service-resolver", "Name": "two", "Failover": {"*": {"Datacenters": ["dc2"]}}},
        )
        there = generated(known(reach(chain)))
        with_slash, first, last = there[ROUTE]["api"]["virtual_hosts"][0]["routes"]
        self.assertEqual(with_slash, first | {"match": first["match"] | {"prefix": "/a/"}})
        two = "two.default.dc1.internal.t.consul"
        self.assertEqual(first["match"], {"prefix": "/a", "query_parameters": [{"name": "q", "present_match": True}]})
        retries = first["route"].pop("retry_policy")
        self.assertEqual(first["route"], {"cluster": two, "prefix_rewrite": "/", "timeout": "3s"})
        self.assertEqual(retries["num_retries"], 3)
        self.assertEqual(retries["retry_host_predicate"][0]["name"], "envoy.retry_host_predicates.previous_hosts")
        self.assertEqual(there[CLUSTER][two]["circuit_breakers"]["thresholds"][0]["max_retries"], 1024)
        added, replaced = first["request_headers_to_add"]
        self.assertEqual(added, {"header": {"key": "a", "value": "1"}, "append_action": "APPEND_IF_EXISTS_OR_ADD"})
        self.assertEqual(
            replaced, {"header": {"key": "s", "value": "2"}, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}
        )
        self.assertEqual(first["request_headers_to_remove"], ["r"])
        shares = last["route"]["weighted_clusters"]["clusters"]
        self.assertEqual([one["weight"] for one in shares], [9000, 1000])
        both = there[CLUSTER][two]["cluster_type"]["typed_config"]["clusters"]
        in_metrics = [f"failover-target~0~{two}", f"failover-target~1~{two}"]
        self.assertEqual(both, [in_metrics[0], f"{in_metrics[1]}~to~two.default.default.dc2"])
        self.assertEqual([there[CLUSTER][name]["alt_stat_name"] for name in both], in_metrics)
        self.assertLessEqual({*both}, {*there[ENDPOINT]})

    def test_limits(self) -> None:
        """
        An upstream's limits and passive health check become its cluster's circuit breakers and outlier detection. An
        invalid limit is ignored and reported, and the other limits stay.
        """
        config = {
            "limits": {"max_connections": 5},
            "passive_health_check": {"MaxFailures": 3, "interval": "10s", "enforcing_consecutive_5xx": 0},
        }
        cluster = generated(known(reach(compiled("db"), config=config)))[CLUSTER][DB]
        self.assertEqual(cluster["circuit_breakers"], {"thresholds": [{"max_connections": 5}]})
        ejected = {"consecutive_5xx": 3, "enforcing_consecutive_5xx": 0, "interval": "10s"}
        self.assertEqual(cluster["outlier_detection"], ejected)
        for wrong in ({"max_connections": "many"}, {"max_connections": -1}):
            inputs = known(reach(compiled("db"), config={"limits": {**wrong, "max_pending_requests": 7}}))
            self.assertEqual(
                generated(inputs)[CLUSTER][DB]["circuit_breakers"]["thresholds"], [{"max_pending_requests": 7}]
            )
            (problem,) = configuration(inputs).problems
            self.assertIn("upstream db: limits.max_connections is ignored", problem)

    def test_largeLimit(self) -> None:
        """A limit above Envoy's largest is lowered to that, and does not give way to the default."""
        cluster = generated(known(reach(compiled("db"), config={"limits": {"max_connections": 2**40}})))[CLUSTER][DB]
        self.assertEqual(cluster["circuit_breakers"], {"thresholds": [{"max_connections": 2**32 - 1}]})

    def test_negativeLimit(self) -> None:
        """A negative limit is reported, and the cluster stays."""
        result = configuration(known(reach(compiled("db"), config={"limits": {"max_connections": -1}})))
        self.assertEqual((DB in result.resources[CLUSTER], "out of range" in str(result.problems)), (True, True))

    def test_limitsWithRouter(self) -> None:
        """The limits also apply behind a router."""
        router = {"Kind": "service-router", "Name": "db"}
        db = reach(compiled("db", HTTP, router), config={"limits": {"max_connections": 5}})
        self.assertEqual(found(generated(known(db))[CLUSTER][DB], "max_connections"), [5])

    def test_upstreamsAtOneAddress(self) -> None:
        """Of two upstreams with one address, only the first gets a listener."""
        listeners = generated(known(reach(compiled("db")), reach(compiled("other"))))[LISTENER]
        self.assertEqual([name for name in listeners if name.endswith(":9000")], ["db:127.0.0.1:9000"])

    def test_sharedCluster(self) -> None:
        """In any order, a service keeps its limits beside an upstream that is redirected to it."""
        redirect = {"Kind": "service-resolver", "Name": "alias", "Redirect": {"Service": "db"}}
        db = reach(compiled("db"), config={"limits": {"max_connections": 5}})
        for config in ({}, {"limits": {"max_connections": 9}}):
            alias = reach(compiled("alias", redirect), local_bind_port=9001, config=config)
            for upstreams in ((db, alias), (alias, db)):
                self.assertEqual(found(generated(known(*upstreams))[CLUSTER][DB], "max_connections"), [5])

    def test_limitsOfFailover(self) -> None:
        """The limits of a service do not reach the upstream for the datacenter to which it fails over."""
        failover = {"Kind": "service-resolver", "Name": "db", "Failover": {"*": {"Datacenters": ["dc2"]}}}
        redirect = {"Kind": "service-resolver", "Name": "far", "Redirect": {"Service": "db", "Datacenter": "dc2"}}
        db = reach(compiled("db", failover), config={"limits": {"max_connections": 5}})
        clusters = generated(known(db, reach(compiled("far", redirect), local_bind_port=9001)))[CLUSTER]
        self.assertEqual(found(clusters[DB.replace("dc1", "dc2")], "max_connections"), [])

    def test_samePort(self) -> None:
        """
        If an upstream's listener has the same address and port as the public listener, only the public one stays. If
        only the port is the same, both listen. Both cases are reported.
        """
        for host, listeners, log in (("127.0.0.1", 1, "closed"), ("", 2, "problems")):
            result = configuration(known(reach(compiled("db"), local_bind_port=20000), address=host))
            self.assertEqual(len(result.resources[LISTENER]), listeners)
            self.assertIn(f"public_listener:{host or '0.0.0.0'}:20000", result.resources[LISTENER])
            self.assertIn("the upstream db", getattr(result, log)[0])

    def test_exposed(self) -> None:
        """An exposed path is available to all clients on its own port, and nothing else there."""
        paths = (
            ExposePath(path="/health", listener_port=21500, local_path_port=8080),
            ExposePath(path="/metrics", listener_port=21501, local_path_port=9102, protocol="http2"),
        )
        there = generated(known(expose=ExposeConfig(paths=paths)))
        for name, path, cluster in (
            ("exposed_path_health:0.0.0.0:21500", "/health", "local_app"),
            ("exposed_path_metrics:0.0.0.0:21501", "/metrics", "exposed_cluster_9102"),
        ):
            (chain,) = there[LISTENER][name]["filter_chains"]
            self.assertNotIn("transport_socket", chain)
            (host,) = chain["filters"][0]["typed_config"]["route_config"]["virtual_hosts"]
            self.assertEqual(host["routes"], [{"match": {"path": path}, "route": {"cluster": cluster}}])
            self.assertIn(cluster, there[CLUSTER])

    def test_exposedAddress(self) -> None:
        """
        The cluster of an exposed path at another local port has the service's IP address first and then 127.0.0.1. If
        the service has a host name or that loopback address, it has only 127.0.0.1.
        """
        expose = ExposeConfig(paths=(ExposePath(path="/metrics", listener_port=21501, local_path_port=9102),))
        for host, first in (("10.0.0.7", ["10.0.0.7"]), ("127.0.0.1", []), ("web.example", [])):
            cluster = generated(known(expose=expose, local_service_address=host))[CLUSTER]["exposed_cluster_9102"]
            self.assertEqual([one["address"] for one in found(cluster, "socket_address")], [*first, "127.0.0.1"])

    def test_sameAddress(self) -> None:
        """An unhealthy instance does not hide a healthy one at the same address."""
        nodes = [instance("10.0.0.1", status) for status in ("critical", "passing", "critical")]
        there = generated(known(reach(compiled("db"), *nodes)))
        self.assertEqual(found(there[ENDPOINT], "health_status"), ["HEALTHY"])

    def test_zone(self) -> None:
        """
        An instance whose IPv6 address has a zone is left out if the service has another instance, but is sent if it is
        the only one.
        """
        for hosts in (["fe80::1%eth9", "10.0.0.1"], ["fe80::1%eth9"]):
            there = generated(known(reach(compiled("db"), *map(instance, hosts))))
            self.assertEqual([one["address"] for one in found(there[ENDPOINT], "socket_address")], hosts[-1:])

    def test_far(self) -> None:
        """Instances of another datacenter have their WAN address; weights are used."""
        chain = compiled("db", {"Kind": "service-resolver", "Name": "db", "Redirect": {"Datacenter": "dc2"}})
        wan = {"wan": ServiceAddress(address="192.0.2.1", port=443)}
        there = generated(known(reach(chain, instance("10.0.0.1", tagged_addresses=wan, weights=Weights(passing=7)))))
        (ends,) = there[ENDPOINT].values()
        (end,) = ends["endpoints"][0]["lb_endpoints"]
        self.assertEqual(end["endpoint"]["address"]["socket_address"], {"address": "192.0.2.1", "port_value": 443})
        self.assertEqual(end["load_balancing_weight"], 7)

    def test_portZero(self) -> None:
        """
        A port 0 is encoded explicitly: Envoy refuses an address without a port, together with all other instances.
        """
        there = generated(known(reach(compiled("db"), instance("10.0.0.1", port=0))))
        (end,) = there[ENDPOINT][DB]["endpoints"][0]["lb_endpoints"]
        self.assertEqual(end["endpoint"]["address"]["socket_address"], {"address": "10.0.0.1", "port_value": 0})

    def test_unusable(self) -> None:
        """An instance without an address, or with an invalid port, does not affect the others."""
        wrong = (instance(""), instance("10.0.0.2", port=65536), instance("10.0.0.3", port=-1))
        there = generated(known(reach(compiled("db"), instance("10.0.0.1"), *wrong)))
        self.assertEqual(len(there[ENDPOINT][DB]["endpoints"][0]["lb_endpoints"]), 1)

    def test_names(self) -> None:
        """Envoy resolves host names, of instances and of the local program."""
        chain = compiled("db", {"Kind": "service-resolver", "Name": "db", "Failover": {"*": {"Service": "two"}}})
        there = generated(known(reach(chain, instance("db.example")), local_service_address="app"))
        self.assertEqual({one["type"] for name, one in there[CLUSTER].items() if "failover" in name}, {"LOGICAL_DNS"})
        self.assertEqual(there[CLUSTER]["local_app"]["type"], "STRICT_DNS")
        self.assertEqual(there[ENDPOINT], {})

    def test_mixedAddresses(self) -> None:
        """
        If a service has instances with an IP address and with a host name, the one with the IP address is always used.
        The cluster resolves names by DNS only if the named instance is healthy.
        """
        there = generated(known(reach(compiled("db"), instance("db.example", "critical"), instance("10.0.0.1"))))
        self.assertEqual(
            (there[CLUSTER][DB]["type"], found(there[ENDPOINT], "socket_address")[0]["address"]), ("EDS", "10.0.0.1")
        )
        cluster = generated(known(reach(compiled("db"), instance("db.example"), instance("10.0.0.1"))))[CLUSTER][DB]
        hosts = [socket["address"] for socket in found(cluster, "socket_address")]
        self.assertEqual((cluster["type"], hosts), ("STRICT_DNS", ["db.example", "10.0.0.1"]))

    def test_onlyPassing(self) -> None:
        """An instance with a warning is marked as unhealthy only if its subset has C{OnlyPassing}."""
        resolver = {
            "Kind": "service-resolver",
            "Name": "db",
            "DefaultSubset": "a",
            "Subsets": {"a": {"OnlyPassing": True}},
        }
        nodes = instance("10.0.0.1"), instance("10.0.0.2", "warning")
        for entries, second in (([resolver], "UNHEALTHY"), ([], "HEALTHY")):
            there = generated(known(reach(compiled("db", *entries), *nodes)))
            self.assertEqual(found(there[ENDPOINT], "health_status"), ["HEALTHY", second])

    def test_smallSettings(self) -> None:
        """
        The settings for connection balancing, the size of request headers, the xDS fetch timeout and the validation of
        clusters appear in all resources that they concern, and no problem is reported.
        """
        config = {
            "protocol": "http",
            "balance_inbound_connections": "exact_balance",
            "xds_fetch_timeout_ms": "1500",
            "max_request_headers_kb": 96,
        }
        upstream = reach(compiled("db", HTTP), config={"BalanceOutboundConnections": "exact_balance"})
        inputs = known(upstream, config=config, mesh=MeshConfigEntry(validate_clusters=True))
        there = generated(inputs)
        self.assertEqual(found(there[LISTENER], "connection_balance_config"), [{"exact_balance": {}}] * 2)
        self.assertEqual(found(there[LISTENER], "max_request_headers_kb"), [96, 96])
        sources = [*found(there, "eds_config"), *found(there, "rds")]  # not that of the intentions, which has no limit
        self.assertEqual(found(sources, "initial_fetch_timeout"), ["1.500000000s"] * 2)
        self.assertTrue(there[ROUTE]["db"]["validate_clusters"])
        self.assertEqual([notes for notes in configuration(inputs)[1:] if notes], [])

    def test_spellings(self) -> None:
        """The case of settings does not matter, and numbers may be texts."""
        config = {"Bind_Address": "10.0.0.5", "BIND_PORT": "8443", "Protocol": "http"}
        self.assertEqual([*generated(known(config=config))[LISTENER]], ["public_listener:10.0.0.5:8443"])

    def test_nowhereToListen(self) -> None:
        """
        A listener with an invalid port, or with a host that is no IP address, stays closed, and each is reported with
        its reason.
        """
        reached = reach(compiled("db"), local_bind_address="localhost")
        result = configuration(known(reached, config={"bind_port": 70000}))
        self.assertEqual(result.resources[LISTENER], {})
        self.assertEqual(
            result.closed,
            ["public_listener:0.0.0.0:70000: there is no port 70000", "db:localhost:9000: localhost is no IP address"],
        )

    def test_mesh(self) -> None:
        """The mesh entry's settings for TLS and requests apply in both directions."""
        limits = MeshDirectionalTLSConfig(
            tls_min_version="TLSv1_2", cipher_suites=("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",)
        )
        rules = RequestNormalizationMeshConfig(
            merge_slashes=True,
            path_with_escaped_slashes_action="REJECT_REQUEST",
            headers_with_underscores_action="REJECT_REQUEST",
        )
        mesh = MeshConfigEntry(
            tls=MeshTLSConfig(incoming=limits, outgoing=MeshDirectionalTLSConfig(tls_max_version="TLSv1_3")),
            http=MeshHTTPConfig(
                sanitize_x_forwarded_client_cert=True, incoming=MeshDirectionalHTTPConfig(request_normalization=rules)
            ),
        )
        there = generated(known(reach(compiled("db")), config={"protocol": "http"}, mesh=mesh))
        (chain,) = there[LISTENER]["public_listener:0.0.0.0:20000"]["filter_chains"]
        self.assertEqual(
            chain["transport_socket"]["typed_config"]["common_tls_context"]["tls_params"],
            {
                "tls_minimum_protocol_version": "TLSv1_2",
                "tls_maximum_protocol_version": "TLS_AUTO",
                "cipher_suites": ["ECDHE-RSA-AES256-GCM-SHA384"],
            },
        )
        context = there[CLUSTER][DB]["transport_socket"]["typed_config"]["common_tls_context"]
        self.assertEqual(context["tls_params"]["tls_maximum_protocol_version"], "TLSv1_3")
        served = chain["filters"][0]["typed_config"]
        self.assertNotIn("forward_client_cert_details", served)
        self.assertEqual((served["merge_slashes"], served["normalize_path"]), (True, True))
        self.assertEqual(served["path_with_escaped_slashes_action"], "REJECT_REQUEST")
        self.assertEqual(served["common_http_protocol_options"], {"headers_with_underscores_action": "REJECT_REQUEST"})

    def test_missing(self) -> None:
        """Settings without an effect are reported, but not those that the bootstrap or the built-in proxy uses."""
        config = {"protocl": "http", "envoy_stats_tags": ["a=b"], "telemetry": {}, "handshake_timeout_ms": 1}
        upstream = reach(compiled("db"), config={"limits": [{"max_conections": 1}], "timeout": 1})
        self.assertEqual(
            configuration(known(upstream, config=config)).missing,
            [
                "Config.protocl is not supported",
                "upstream db: Config.timeout is not supported",
                "upstream db: Config.limits.maxconections is not supported",
            ],
        )

    def test_checksWithoutAgent(self) -> None:
        """A proxy that is only in the catalog has no checks to expose."""
        self.assertEqual(
            configuration(known(expose=ExposeConfig(checks=True))).missing,
            ["Expose.Checks has no effect, because no agent runs this proxy's checks"],
        )


class ExposedCheckTests(SynchronousTestCase):
    """The listeners for checks."""

    def test_sources(self) -> None:
        """Only the agent's machine may connect, with addresses of the listener's family."""
        path = ExposePath(path="/health", listener_port=21500, local_path_port=8080, parsed_from_check=True)
        for host, agent, expected in (
            ("", "10.0.0.1", [("127.0.0.0", 8), ("10.0.0.1", 32)]),
            ("10.0.0.1", "10.0.0.1", [("127.0.0.0", 8), ("10.0.0.1", 32)]),
            ("10.1.0.1", "127.0.0.1", [("127.0.0.0", 8), ("10.1.0.1", 32)]),
            ("fd00::2", "10.0.0.1", [("::1", 128), ("fd00::2", 128)]),
        ):
            sidecar = known(address=host)
            sidecar = replace(sidecar, proxy=replace(sidecar.proxy, check_paths=(path,), agent_address=agent))
            listener = generated(sidecar)[LISTENER][f"exposed_path_health:{host or '0.0.0.0'}:21500"]
            (chain,) = listener["filter_chains"]
            ranges = chain["filter_chain_match"]["source_prefix_ranges"]
            self.assertEqual([(one["address_prefix"], one["prefix_len"]) for one in ranges], expected)


class PeerTargetTests(SynchronousTestCase):
    """Redirects and splits to the service of a peer."""

    def test_redirected(self) -> None:
        """Redirects and splits to a peer's service lead to the peer's gateways, which are verified with its roots."""
        meta = PeeringServiceMeta(sni=("db.default.default.two.external.far",), spiffe_id=("spiffe://far/db",))
        gateway = instance("192.0.2.2", connect=ServiceConnect(peer_meta=meta))
        redirect = {"Kind": "service-resolver", "Name": "db", "Redirect": {"Peer": "two", "Service": "db"}}
        split = {"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 100}]}
        name = "db.default.two.external.far"
        for entries in ([redirect], [HTTP, redirect, split]):
            there = generated(known(reach(compiled("db", *entries), gateway)))
            context = there[CLUSTER][name]["transport_socket"]["typed_config"]
            self.assertEqual(context["sni"], "db.default.default.two.external.far")
            (secret,) = found(context, "validation_context_sds_secret_config")
            roots = there[SECRET][secret["name"]]["validation_context"]["trusted_ca"]
            self.assertEqual(roots, {"inline_string": "ROOT\n"})
            self.assertEqual(len(there[ENDPOINT][name]["endpoints"][0]["lb_endpoints"]), 1)
        clusters = found(there[ROUTE], "weighted_clusters")[0]["clusters"]
        self.assertEqual([cluster["name"] for cluster in clusters], [name])

    def test_withoutIdentities(self) -> None:
        """A service without SPIFFE IDs is not reached: Envoy would accept any service of the peer instead."""
        gateway = instance("192.0.2.2", connect=ServiceConnect(peer_meta=PeeringServiceMeta(sni=("db.far",))))
        redirect = {"Kind": "service-resolver", "Name": "db", "Redirect": {"Peer": "two", "Service": "db"}}
        there = generated(known(reach(compiled("db", redirect), gateway)))
        self.assertEqual(found(there[ENDPOINT]["db.default.two.external.far"], "port_value"), [])
        self.assertEqual(found(there[CLUSTER], "exact"), ["db.default.two.external.far"])

    def test_notExported(self) -> None:
        """A redirect to a service that the peer does not export gives a cluster without instances."""
        redirect = {"Kind": "service-resolver", "Name": "db", "Redirect": {"Peer": "two", "Service": "db"}}
        there = generated(known(reach(compiled("db", redirect))))
        self.assertNotIn("lb_endpoints", there[ENDPOINT]["db.default.two.external.far"]["endpoints"][0])


class AnyChainTests(SynchronousTestCase):
    """Any entries."""

    @given(st.lists(ENTRIES, max_size=8), st.sampled_from(("", "", "tcp", "grpc")))
    def test_everyWayEnds(self, said: list[dict[str, Any]], protocol: str) -> None:
        """Everything that listeners and routes refer to exists, with its instances."""
        try:
            chain = compiled("a", HTTP, *said, setting=HERE._replace(protocol=protocol))
        except InvalidRequest:
            return
        there = generated(known(reach(chain)))
        named = {one["name"] for one in found(there[ROUTE], "weighted_clusters") for one in one["clusters"]}
        named |= {*found([there[ROUTE], there[LISTENER]], "cluster")}
        held = [one for several in found(there[CLUSTER], "clusters") for one in several]
        self.assertTrue(named)
        self.assertLessEqual(named | {*held}, {*there[CLUSTER]})
        listed = {name for name, one in there[CLUSTER].items() if one.get("type") == "EDS"}
        self.assertEqual(listed, {*there[ENDPOINT]})
