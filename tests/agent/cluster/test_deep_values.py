"""What Consul's leader has committed is applied and served, although it is too deep for a request."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.clusters import MemoryClusterTestCase
from txconsul.api.rpc import subscribe_events
from txconsul.api.rpc.methods import SERVED
from txconsul.records.acl.objects import ACLAuthMethod, ACLAuthMethodBatchSetRequest
from txconsul.records.catalog.nodes import CheckServiceNode, Node, RegisterRequest
from txconsul.records.catalog.services import ConnectProxyConfig, EnvoyExtension, NodeService, Upstream
from txconsul.records.codec.gomsgpack import BadMessage, pack
from txconsul.records.command import Command
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.state.commands import decode_command, encode_command


def nested(depth):
    """Return a map whose value has so many levels."""
    value = 1
    for _ in range(depth + 1):
        value = {"a": value}
    return value


def deep_config(depth):
    """Return the map of L{nested} as it is decoded from the log."""
    fields = {"Service": {"Proxy": {"Config": nested(depth)}}}
    return decode_command(bytes([Command.REGISTER]) + pack(fields))[1].service.proxy.config


def registration(config):
    upstream = Upstream(destination_name="db", local_bind_port=1, config=config)
    proxy = ConnectProxyConfig(destination_service_name="web", config=config, upstreams=(upstream,))
    service = NodeService(kind="connect-proxy", id="p", service="p", port=1, proxy=proxy)
    return RegisterRequest(datacenter="dc1", node="far", address="192.0.2.1", service=service)


def entries(config):
    extension = EnvoyExtension(name="builtin/lua", arguments=config)
    both = ProxyConfigEntry(name="global", config=config), ServiceConfigEntry(name="web", envoy_extensions=(extension,))
    return [ConfigEntryRequest(op="upsert", entry=entry) for entry in both]


#: The reads of what L{registration} and L{entries} write.
PATHS = (
    *("catalog/service/p", "catalog/node/far", "catalog/node-services/far", "catalog/connect/web"),
    *("health/service/p", "health/service/p?index=1", "health/service/p?cached", "health/service/p?stale"),
    *("health/connect/web?merge-central-config", "health/service/p?filter=Service.Port==1", "internal/ui/node/far"),
    *(
        "config/proxy-defaults/global",
        "config/proxy-defaults",
        "config/service-defaults/web",
        "config/service-defaults",
    ),
    "discovery-chain/web",
)


@slow
class CommittedTests(MemoryClusterTestCase):
    """A value has one level too many."""

    DEPTH = 201

    def setUp(self):
        self.start(2, 1, seconds=15)
        self.leader, config = self.cluster.leader(), deep_config(self.DEPTH)
        method = ACLAuthMethodBatchSetRequest(auth_methods=(ACLAuthMethod(name="m", type="jwt", config=config),))
        commands = [(Command.REGISTER, registration(config)), (Command.ACL_AUTH_METHOD_SET, method)]
        for command, record in commands + [(Command.CONFIG_ENTRY, request) for request in entries(config)]:
            self.cluster.result(self.leader.agent.server.consensus.propose(encode_command(command, record), None))
        self.cluster.advance(1)

    def assert_served(self):
        whole = b'{"a":' * (self.DEPTH + 1) + b"1" + b"}" * (self.DEPTH + 1)
        for agent in self.cluster.agents.values():
            for path in PATHS:
                response = agent.ask("GET", f"/v1/{path}")
                self.assertTrue(whole in response.body, (agent.name, path, response.body[:200]))

    def test_served(self):
        """Each agent responds with the whole value."""
        self.assert_served()

    def test_restored(self):
        """The value survives a snapshot, its restore, and a restart of the servers."""
        archive = self.leader.ask("GET", "/v1/snapshot").body
        self.assertEqual(self.leader.ask("PUT", "/v1/snapshot", archive).status, 200)
        for server in self.cluster.servers:
            server.kill()
        self.cluster.start().advance(15)
        self.assert_served()

    def test_ownProxy(self):
        """A client agent merges the deep defaults into the configuration of its proxy."""
        client = self.cluster["client1"]
        client.ask("PUT", "/v1/agent/service/register", {"Name": "api", "Port": 1, "Connect": {"SidecarService": {}}})
        self.cluster.advance(3)
        self.assertIn(b'{"a":' * self.DEPTH, client.ask("GET", "/v1/agent/service/api-sidecar-proxy").body)


class MuchDeeperTests(CommittedTests):
    """A value is too deep for Python's stack and for the library of msgpack."""

    DEPTH = 5000

    def test_history(self):
        """The history has a row for the entry instead of a gap."""
        (row,) = self.leader.ask("GET", "/v1/txconsul/history?kind=proxy-defaults&content=true").json()["Changes"]
        self.assertEqual((row["Action"], row["Omitted"]), ("create", "too-large"))


class RequestTests(SynchronousTestCase):
    @slow
    def test_limit(self):
        """A request by RPC may have 200 levels, and no more."""
        for name, make in ("Catalog.Register", registration), ("ConfigEntry.Apply", lambda config: entries(config)[0]):
            form = SERVED[name].request
            form.decode(form.encode(make(nested(200)), ""))
            for depth in (201, 5000):
                self.assertRaises(BadMessage, form.decode, form.encode(make(deep_config(depth)), ""))


class CommandTests(SynchronousTestCase):
    def test_nestedSidecars(self):
        """A transaction is decoded although it reads a service with a thousand sidecars in each other."""
        service = {}
        for _ in range(1000):
            service = {"ID": "web", "Connect": {"SidecarService": service}}
        ops = [{"Service": {"Verb": "get", "Service": service}}, {"KV": {"Verb": "set"}, "Service": None}]
        read, write = decode_command(bytes([Command.TXN]) + pack({"Ops": ops}))[1].ops
        self.assertEqual((read.service.service.id, write.kv.verb), ("web", "set"))


@slow
class SubscriptionTests(SynchronousTestCase):
    def test_protobuf(self):
        """The events for Consul's agents have all levels, also the event of a removal."""
        for depth in (40, 5000):
            instance = CheckServiceNode(node=Node(node="far"), service=registration(deep_config(depth)).service)
            for update in subscribe_events.encode_update(instance).update, subscribe_events.encode_removal(instance):
                self.assertEqual(update.count(b"\x0a\x01a\x12"), 2 * (depth + 1))
