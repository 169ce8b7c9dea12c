"""TLS at ingress gateways."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.snapshots import LEAF, configuration, found, generated, proxy_of, reach
from txconsul.connect.proxies.envoy_protobuf import LISTENER
from txconsul.features.envoy.resources.kinds.ingress_gateway import IngressGateway, IngressPort
from txconsul.features.envoy.resources.kinds.ingress_tls import leaf_names, listener_tls
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.config_entry import entry_from

SDS = {"SDS": {"ClusterName": "sds", "CertResource": "all"}}


def entry(tls: Any, own: Any = None, *services: Any, protocol: str = "grpc") -> Any:
    """Return an entry with these TLS settings of the gateway and of its only listener."""
    listener = {"Port": 443, "Protocol": protocol, "TLS": own, "Services": [*services] or [{"Name": "a"}]}
    return entry_from({"Kind": "ingress-gateway", "Name": "in", "TLS": tls, "Listeners": [listener]})


def gateway(written: Any) -> IngressGateway:
    """Return the snapshot for an entry."""
    [listener] = written.listeners
    defaults = [] if listener.protocol == "tcp" else [HTTP]
    services = [(service, reach(compiled(service.name, *defaults))) for service in listener.services]
    port = IngressPort(listener=listener, services=services, tls=listener_tls(written.tls, listener))
    proxy = proxy_of(NodeService(kind="ingress-gateway", service="in"))
    return IngressGateway(proxy=proxy, leaf=LEAF, ports=[port], ingress_leaf=LEAF)


def with_certificate(name: str, *hosts: str) -> dict[str, Any]:
    """Return a service with its own certificate."""
    return {"Name": name, "Hosts": [*hosts], "TLS": {"SDS": {"CertResource": name}}}


class IngressTLSTests(SynchronousTestCase):
    """The settings of the gateway, a listener and a service."""

    def contexts(self, written: Any) -> list[Any]:
        """Return the TLS context of each filter chain that has one."""
        return found(generated(gateway(written))[LISTENER], "common_tls_context")

    def test_enabled(self) -> None:
        """
        An ingress listener uses TLS if either the gateway or the listener enables it, for TCP and for gRPC. Only gRPC
        gets ALPN protocols.
        """
        self.assertEqual(self.contexts(entry({})), [])
        for protocol, alpn in (("tcp", None), ("grpc", ["h2", "http/1.1"])):
            for levels in (({"Enabled": True}, {"Enabled": False}), ({}, {"Enabled": True})):
                [context] = self.contexts(entry(*levels, protocol=protocol))
                self.assertEqual((found(context, "name"), context.get("alpn_protocols")), (["ingress-leaf"], alpn))

    def test_inherited(self) -> None:
        """A listener and a service inherit what they do not set."""
        tls = SDS | {"TLSMinVersion": "TLSv1_1", "CipherSuites": ["TLS_RSA_WITH_AES_128_CBC_SHA"]}
        own = {"TLSMinVersion": "TLSv1_2", "SDS": {"CertResource": "port"}}
        contexts = self.contexts(entry(tls, own, {"Name": "a"}, with_certificate("b", "b.example")))
        self.assertEqual(found(contexts, "name"), ["b", "port"])
        self.assertEqual(found(contexts, "cluster_name"), ["sds"] * 2)
        self.assertEqual(found(contexts, "tls_minimum_protocol_version"), ["TLSv1_2"] * 2)
        self.assertEqual(found(contexts, "cipher_suites"), [["AES128-SHA"]] * 2)

    def test_serverNames(self) -> None:
        """Envoy gets each server name once, without a port. The host C{*} takes the other connections."""
        services = with_certificate("a", "A.example:443", "a.example"), with_certificate("b", "a.EXAMPLE", "*")
        [chains] = found(generated(gateway(entry(SDS, None, *services)))[LISTENER], "filter_chains")
        self.assertEqual(
            [(found(chain, "server_names"), found(chain, "route_config_name")) for chain in chains],
            [([["a.example"]], ["443_a"]), ([], ["443_b"])],
        )

    def test_closed(self) -> None:
        """A port with incomplete or contradictory settings stays closed."""
        for written in (
            entry({"SDS": {"ClusterName": "sds"}}),
            entry({}, None, {"Name": "a", "TLS": {"SDS": {"ClusterName": "sds"}}}),
            entry({"Enabled": True, "TLSMinVersion": "TLSv1_3"}, {"TLSMaxVersion": "TLSv1_2"}),
        ):
            result = configuration(gateway(written))
            self.assertEqual(result.resources[LISTENER], {})
            self.assertIn("port 443: TLS", result.closed[0])

    def test_leafNames(self) -> None:
        """
        An ingress gateway's certificate has the wildcard names C{*.ingress} of each DNS domain, and those of the
        services' hosts that are valid in a certificate. With SDS, it needs no names.
        """
        service = {"Name": "a", "Hosts": ["a.example:443", "*", "\N{SNOWMAN}.example"]}
        self.assertEqual(
            leaf_names(entry({}, {"Enabled": True}, service), "dc1", ("consul", "alt")),
            ("*.ingress.consul", "*.ingress.dc1.consul", "*.ingress.alt", "*.ingress.dc1.alt", "a.example"),
        )
        self.assertEqual(leaf_names(entry(SDS | {"Enabled": True}), "dc1", ("consul", "")), ())
