"""The central configuration of services: merged into proxies, requested by agents, and followed by blocking queries."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.api.rpc.config_entry_bodies import RESOLVED
from txconsul.door.read_responses import ReadResponse
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.requests import NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, Upstream
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.service_config import ServiceConfigRequest
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName
from txconsul.records.query import QueryOptions
from txconsul.state.commands import encode_command

DB = PeeredServiceName(service_name=ServiceName(name="db"))


class CentralConfigTests(SynchronousTestCase):
    """Through the door."""

    def setUp(self) -> None:
        self.served = Served()

    def put(self, kind: str, name: str, **said: Any) -> None:
        """Write an entry."""
        entry = entry_from({"Kind": kind, "Name": name, **said}).normalize()
        record = ConfigEntryRequest(op="upsert", entry=entry)
        self.successResultOf(self.served.consensus.propose(encode_command(Command.CONFIG_ENTRY, record), record))

    def register(self, service: NodeService) -> None:
        """Register an instance."""
        request = RegisterRequest(datacenter="dc1", node="n", address="10.0.0.1", service=service)
        self.successResultOf(self.served.call("Catalog.Register", request))

    def test_false(self) -> None:
        """A default replaces a proxy's false, as in Consul, but not in a setting of txconsul."""
        keys = "txconsul_observe_calls", "envoy_gateway_no_default_bind"
        self.put("proxy-defaults", "global", Config=dict.fromkeys(keys, True))
        proxy = ConnectProxyConfig(destination_service_name="web", config=dict.fromkeys(keys, False))
        self.register(NodeService(kind="connect-proxy", id="p", service="p", port=1, proxy=proxy))
        request = ServiceSpecificRequest(datacenter="dc1", service_name="p", merge_central_config=True)
        (merged,) = self.served.call("Health.ServiceNodes", request).value
        self.assertEqual([merged.service.proxy.config[key] for key in keys], [False, True])

    def test_proxiesWake(self) -> None:
        """A blocking query for merged proxies is answered after a change of their config entries, and of no others."""
        upstream = Upstream(destination_name="db", local_bind_port=1)
        proxy = ConnectProxyConfig(destination_service_name="web", upstreams=(upstream,))
        self.register(NodeService(kind="connect-proxy", id="p", service="p", port=1, proxy=proxy))
        for method, request in (
            ("Health.ServiceNodes", ServiceSpecificRequest(datacenter="dc1", service_name="p")),
            ("Health.ServiceNodes", ServiceSpecificRequest(datacenter="dc1", service_name="web", connect=True)),
            ("Catalog.ServiceNodes", ServiceSpecificRequest(datacenter="dc1", service_name="p")),
            ("Catalog.NodeServices", NodeSpecificRequest(datacenter="dc1", node="n")),
        ):
            self.put("service-defaults", "db", Protocol="tcp")

            def ask(index: int, method: str = method, request: Any = request) -> Any:
                options = QueryOptions(min_query_index=index)
                values = {name: getattr(request, name) for name in request.__struct_fields__}
                values |= {"merge_central_config": True, "options": options}
                return self.served.call(method, type(request)(**values))

            before: ReadResponse = ask(0)
            waiting: Deferred[ReadResponse] = ask(before.index)
            self.put("service-defaults", "other", Protocol="http")
            self.assertNoResult(waiting)
            self.put("service-defaults", "db", Protocol="http")
            after = self.successResultOf(waiting)
            self.assertIn("'protocol': 'http'", str(after.value), method)

    def test_ordinary(self) -> None:
        """Ordinary services are not changed by config entries, and neither is the index of their answers."""
        self.register(NodeService(id="web", service="web", port=1))
        plain = ServiceSpecificRequest(datacenter="dc1", service_name="web")
        merged = ServiceSpecificRequest(datacenter="dc1", service_name="web", merge_central_config=True)
        before = self.served.call("Health.ServiceNodes", plain)
        self.put("service-defaults", "web", Protocol="http")
        after = self.served.call("Health.ServiceNodes", merged)
        self.assertEqual((after.index, after.value), (before.index, before.value))

    def test_resolved(self) -> None:
        """
        C{ResolveServiceConfig} returns a service's settings merged from C{proxy-defaults} and C{service-defaults}, and
        those of its upstreams. The response keeps them when it is encoded and decoded for RPC.
        """
        self.put("proxy-defaults", "global", Config={"protocol": "http", "x": {"y": ["z"]}})
        limits = {"Defaults": {"Limits": {"MaxConnections": 5}}}
        self.put("service-defaults", "web", Protocol="grpc", UpstreamConfig=limits, Meta={"a": "b"})
        request = ServiceConfigRequest(datacenter="dc1", name="web", upstream_service_names=(DB,))
        answer = self.served.call("ConfigEntry.ResolveServiceConfig", request)
        said = answer.value
        self.assertEqual((said.proxy_config, said.meta), ({"protocol": "grpc", "x": {"y": ["z"]}}, {"a": "b"}))
        configs = {one.upstream.service_name.name: one.config for one in said.upstream_configs}
        limited = {"limits": {"MaxConnections": 5}}
        self.assertEqual(configs, {"*": limited, "db": {"protocol": "http", **limited}})
        decoded = RESOLVED.decode(RESOLVED.encode(answer, request), request)
        self.assertEqual((decoded.index, decoded.value.upstream_configs), (answer.index, said.upstream_configs))
        self.assertEqual(decoded.value.proxy_config, said.proxy_config)
