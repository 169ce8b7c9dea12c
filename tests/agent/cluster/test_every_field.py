"""
Every field of a service, a check and a node is written, and read back in each way.

The values follow from the declarations of the records. So a new field fails these tests until it is carried everywhere.
"""

import json
from zlib import crc32

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.local.persistence import DefinitionFiles, PersistedCheck, PersistedService
from txconsul.api.methods.agent.service_content_hash import content_hash
from txconsul.configuration.definitions.conversion import to_configuration
from txconsul.records.agent import AgentServiceResponse
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import CheckType, NodeService, ServiceDefinition
from txconsul.records.codec.json import from_json
from txconsul.records.field_declarations import Kind, fields_of
from txconsul.records.health import HealthCheck
from txconsul.records.watches.plan import parse
from txconsul.testing import MemoryCluster

#: A field that is not written here, because the servers set it, or because it is not valid beside the others.
LEFT_OUT = sentinel("LEFT_OUT")
#: The fields that cannot have just any value: by name, or by record and name.
VALUES = {
    **dict.fromkeys(["CreateIndex", "ModifyIndex", "PeerName", "Partition", "SidecarService", "Token"], LEFT_OUT),
    **dict.fromkeys(["Check", "Checks", "Ports", "SocketPath", "Native"], LEFT_OUT),
    **dict.fromkeys(["LocalBindSocketPath", "LocalBindSocketMode", "LocalServiceSocketPath"], LEFT_OUT),
    "ExposeConfig.Checks": True,
    "Node.ID": "00000000-0000-0000-0000-00000000000a",
    "Node.Datacenter": "dc1",
    "Node": "rack",
    "Kind": "connect-proxy",
    "ID": "web-1",
    "ServiceID": "web-1",
    "Service": "web",
    "ServiceDefinition.Name": "web",
    "ServiceName": "web",
    "Tags": ["blue"],
    "ServiceTags": ["blue"],
    "Status": "warning",
    "DestinationType": "service",
    "DestinationNamespace": "default",
    "DestinationPartition": "default",
    "DestinationPeer": LEFT_OUT,
    "LocalBindAddress": "127.0.0.2",
    "ConnectProxyConfig.Mode": "transparent",
    "MeshGatewayConfig.Mode": "local",
    "ExposePath.Protocol": "http2",
    "ExposePath.Path": "/metrics",
    "AccessLogsConfig.Type": "file",
    "JSONFormat": LEFT_OUT,
}
#: Together, they have all fields of a service that exclude each other.
VARIANTS = {
    "proxy": {},
    "sockets": {
        **dict.fromkeys(["NodeService.Port", "ServiceDefinition.Port", "LocalBindPort", "LocalBindAddress"], LEFT_OUT),
        **dict.fromkeys(["NodeService.Address", "ServiceDefinition.Address", "Upstream.Datacenter"], LEFT_OUT),
        **dict.fromkeys(["LocalServiceAddress", "LocalServicePort", "TextFormat"], LEFT_OUT),
        **{name: f"/run/{name}" for name in ("SocketPath", "LocalBindSocketPath", "LocalServiceSocketPath")},
        "LocalBindSocketMode": "0600",
        "DestinationPeer": "east",
        "JSONFormat": "{}",
    },
    "ports": {
        **dict.fromkeys(["Kind", "Proxy", "PeerMeta", "NodeService.Port", "ServiceDefinition.Port"], LEFT_OUT),
        "Ports": [{"Default": True, "Name": "http", "Port": 80}],
    },
    "native": {"Kind": LEFT_OUT, "Proxy": LEFT_OUT, "Native": True},
}


def filled(record, values=VALUES):
    """Return the JSON of a record with a value in each field, at any depth. Fields have different values."""
    document = {}
    for field in fields_of(record):
        name = f"{record.__name__}.{field.json}"
        if field.hide_json:
            continue
        value = values.get(name, values.get(field.json))
        if value is None and field.duration_input:
            seconds = 1 + crc32(name.encode()) % 59
            value = f"{seconds}s" if field.duration_text else seconds * 10**9
        if value is not LEFT_OUT:
            document[field.json] = _value(field.shape, name, values) if value is None else value
    return document


def _value(shape, name, values):
    if shape.kind is Kind.RECORD:
        return filled(shape.of, values)
    if shape.kind is Kind.LIST:
        return [_value(shape.of, name, values)]
    if shape.kind is Kind.MAP:
        return {"key": _value(shape.of, name, values)}
    number = 1024 + crc32(name.encode()) % 60000
    return {bool: True, int: number, float: number + 0.5}.get(shape.of, f"text-{number}")


def leaves(value, path=()):
    """Yield the path and the value of everything in a JSON document that contains nothing else."""
    if not isinstance(value, dict | list):
        yield path, value
        return
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        yield from leaves(item, (*path, key))


def service_of_row(row):
    """Return the service in a row of C{/v1/catalog/service}."""
    service = {name.removeprefix("Service"): value for name, value in row.items() if name.startswith("Service")}
    return {**service, "Service": service["Name"]}


def only(items, **fields):
    """Return the one item that has these fields."""
    [item] = [item for item in items if fields.items() <= item.items()]
    return item


class FieldsTestCase(SynchronousTestCase):
    def assertHas(self, read, written, where, lacks=""):
        """
        What was read has each value that was written.

        @param lacks: the fields that this response does not have, as in Consul.
        """
        found = dict(leaves(read))
        lost = [".".join(map(str, path)) for path, value in leaves(written) if found.get(path) != value]
        lost = [path for path in lost if not any(f"{path}.".startswith(f"{name}.") for name in lacks.split())]
        self.assertEqual(lost, [], f"lost in {where}")

    def start(self):
        self.cluster = MemoryCluster(1, 1).start()
        self.addCleanup(self.cluster.stop)
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]
        self.cluster.advance(3)

    def ask(self, agent, method, target, body=b""):
        response = agent.ask(method, f"/v1/{target}", body)
        self.assertEqual(response.status, 200, f"{target}: {response.body!r}")
        return response

    def get(self, agent, target):
        return json.loads(self.ask(agent, "GET", target).body)

    def watched(self, **parameters):
        """Return what the handler of a watch gets."""
        plan = parse(parameters)
        return plan.shape(self.get(self.client, plan.path.removeprefix("/v1/")))


#: What Consul's Go client does not know of a check, so that watches do not pass it on.
NOT_WATCHED = "Interval Timeout " + " ".join(
    f"Definition.{name}"
    for name in """AliasNode AliasService DisableRedirects DockerContainerID H2PING H2PingUseTLS OutputMaxSize
    ScriptArgs Shell TTL""".split()  # noqa: SIM905
)


@slow
class CatalogTests(FieldsTestCase):
    """A registration in the catalog."""

    def register(self, variant):
        values = VALUES | VARIANTS[variant]
        self.node, self.service, self.check = (filled(record, values) for record in (Node, NodeService, HealthCheck))
        registration = {**self.node, "Service": self.service, "Check": self.check}
        registration["NodeMeta"] = registration.pop("Meta")
        self.ask(self.client, "PUT", "catalog/register", registration)

    def assertInstance(self, instance, where, lacks=""):
        self.assertHas(instance["Node"], self.node, where)
        self.assertHas(instance["Service"], self.service, where)
        self.assertHas(instance["Checks"][0], self.check, where, lacks)

    def assertStreamed(self):
        response = self.ask(self.client, "GET", "health/service/web?index=1")
        self.assertEqual(response.headers["x-consul-query-backend"], "streaming")
        self.assertInstance(json.loads(response.body)[0], "the stream")

    def assertInRoutes(self, agent):
        node, service, check = self.node, self.service, self.check
        paths = ["service/web", "service/web?cached"]
        if "Ports" not in service:
            paths.append("connect/" + service.get("Proxy", {}).get("DestinationServiceName", "web"))
        for target in (f"health/{path}" for path in paths):
            self.assertInstance(self.get(agent, target)[0], target)
        for target in (f"catalog/{path}" for path in paths):
            [row] = self.get(agent, target)
            self.assertHas({**row, "Meta": row["NodeMeta"]}, node, target, lacks="Locality")
            self.assertHas(service_of_row(row), service, target)
        for target in ("health/node/rack", "health/checks/web", "health/state/warning"):
            self.assertHas(self.get(agent, target)[0], check, target)
        self.assertHas(only(self.get(agent, "catalog/nodes"), Node="rack"), node, "catalog/nodes")
        for target, key in (("catalog/node/rack", "web-1"), ("catalog/node-services/rack", 0)):
            found = self.get(agent, target)
            self.assertHas(found["Node"], node, target)
            self.assertHas(found["Services"][key], service, target)
        for found in (
            self.get(agent, "internal/ui/node/rack"),
            only(self.get(agent, "internal/ui/nodes"), Node="rack"),
        ):
            self.assertHas(found, node, "the UI's node", lacks="Datacenter Locality")
            self.assertHas(found["Services"][0], service, "the UI's node")
            self.assertHas(found["Checks"][0], check, "the UI's node")

    def test_routes(self):
        """
        Every field of a node, service and check in the catalog is returned by the catalog, health and UI routes, at a
        server and at a client agent, and by streaming.
        """
        self.start()
        for variant in VARIANTS:
            self.register(variant)
            self.cluster.advance(1)
            self.assertInRoutes(self.server)
            self.assertInRoutes(self.client)
            self.assertStreamed()

    def test_preparedQuery(self):
        """A prepared query returns every field of a registered node, service and check."""
        self.start()
        self.ask(self.client, "POST", "query", {"Name": "near", "Service": {"Service": "web"}})
        for variant in VARIANTS:
            self.register(variant)
            self.assertInstance(self.get(self.client, "query/near/execute")["Nodes"][0], "a prepared query")

    def test_watches(self):
        """
        Watches pass every field of a node, service and check to their handlers, except the check fields in
        C{NOT_WATCHED}.
        """
        self.start()
        for variant in VARIANTS:
            self.register(variant)
            self.assertInstance(self.watched(type="service", service="web")[0], "a watch", NOT_WATCHED)
            self.assertHas(self.watched(type="checks", service="web")[0], self.check, "a watch", NOT_WATCHED)
            self.assertHas(only(self.watched(type="nodes"), Node="rack"), self.node, "a watch")

    def test_transaction(self):
        """A transaction writes and reads every field of a node, a service and a check."""
        self.start()
        for variant in VARIANTS.values():
            self.node, self.service, self.check = (
                filled(record, VALUES | variant) for record in (Node, NodeService, HealthCheck)
            )
            for verb in ("set", "get"):
                operations = [
                    {"Node": {"Verb": verb, "Node": self.node}},
                    {"Service": {"Verb": verb, "Node": "rack", "Service": self.service}},
                    {"Check": {"Verb": verb, "Check": self.check}},
                ]
                node, service, check = json.loads(self.ask(self.client, "PUT", "txn", operations).body)["Results"]
                self.assertInstance({**node, **service, "Checks": [check["Check"]]}, f"a transaction's {verb}")

    def test_restartAndSnapshot(self):
        """All fields of a registration survive a restart from the log, and the restore of a snapshot."""
        self.start()
        for variant in VARIANTS:
            self.register(variant)
            self.server.kill()
            self.cluster.start()
            self.assertInstance(self.get(self.server, "health/service/web")[0], "the log")
            archive = self.ask(self.server, "GET", "snapshot").body
            self.ask(self.server, "PUT", "catalog/deregister", {"Node": "rack"})
            self.assertEqual(self.get(self.server, "health/service/web"), [])
            self.ask(self.server, "PUT", "snapshot", archive)
            self.assertInstance(self.get(self.server, "health/service/web")[0], "a snapshot")


#: What an agent does not show of its services, as in Consul.
NOT_AT_AGENT = "Proxy.Upstreams.0.CentrallyConfigured Connect.PeerMeta"


@slow
class AgentTests(FieldsTestCase):
    """A registration at an agent."""

    def assertRegistered(self, values):
        service = filled(ServiceDefinition, values | {"EnvoyExtensions": LEFT_OUT})  # only config entries set them
        service["Service"] = service.pop("Name")
        self.assertHas(self.get(self.server, "health/service/web")[0]["Service"], service, "the catalog")
        for where, found in {
            "agent/services": self.get(self.client, "agent/services")["web-1"],
            "agent/service": self.get(self.client, "agent/service/web-1"),
            "agent/health": self.get(self.client, "agent/health/service/id/web-1")["Service"],
            "a watch": self.watched(type="agent_service", service_id="web-1"),
        }.items():
            self.assertHas(found, service, where, NOT_AT_AGENT)

    def test_sameFields(self):
        """A definition can set each field of a service that a registration in the catalog can."""
        for variant in VARIANTS.values():
            self.assertEqual(
                {*filled(NodeService, VALUES | variant)} ^ {*filled(ServiceDefinition, VALUES | variant)},
                {"Service", "Name"},
            )

    def test_variants(self):
        """Some variant writes each field, except for those that no client sets in the service itself."""
        never = {name for name in VALUES if all((VALUES | one)[name] is LEFT_OUT for one in VARIANTS.values())}
        self.assertEqual(
            " ".join(sorted(never)),
            "Check Checks CreateIndex ModifyIndex Partition PeerName SidecarService Token",
        )

    def test_routes(self):
        """Every field of a service that is registered at an agent appears in the agent's routes and in the catalog."""
        self.start()
        for variant in VARIANTS.values():
            self.ask(self.client, "PUT", "agent/service/register", filled(ServiceDefinition, VALUES | variant))
            self.assertRegistered(VALUES | variant)

    def test_check(self):
        """What a check's definition and its state have in common is in the agent's routes and in the catalog."""
        self.start()
        definition, state = filled(CheckType), filled(HealthCheck)
        check = {name: definition[name] for name in definition.keys() & state.keys() - {"Interval", "Timeout"}}
        self.ask(self.client, "PUT", "agent/service/register", {"Name": "web", "Check": {**check, "TTL": "1h"}})
        alone = {**check, "CheckID": "alone"}
        body = {"ID" if name == "CheckID" else name: value for name, value in alone.items()}
        self.ask(self.client, "PUT", "agent/check/register", {**body, "TTL": "1h"})
        for where, found in {
            "agent/checks": self.get(self.client, "agent/checks").values(),
            "agent/health": json.loads(self.client.ask("GET", "/v1/agent/health/service/id/web").body)["Checks"],
            "the catalog": self.get(self.server, "health/node/client1"),
        }.items():
            for written in (check, alone):
                self.assertHas(only(found, CheckID=written["CheckID"]), written, where)

    def test_configurationFile(self):
        """
        The fields of a service that is defined in the configuration appear in the agent's routes and in the catalog.
        """
        self.start()
        for variant in VARIANTS.values():
            absent = ["AccessLogs", "EnvoyExtensions", "ParsedFromCheck", "CentrallyConfigured", "PeerMeta"]
            values = VALUES | variant | dict.fromkeys(absent, LEFT_OUT)
            definition = from_json(ServiceDefinition, filled(ServiceDefinition, values))
            self.client.configuration["services"] = [to_configuration(definition)]
            self.ask(self.client, "PUT", "agent/reload")
            self.cluster.advance(5)
            self.assertRegistered(values)

    def test_dataDirectory(self):
        """
        Every field of a service, a check and a check's definition is read back unchanged from the agent's data
        directory.
        """
        for variant in VARIANTS.values():
            service, check, definition = (
                from_json(record, filled(record, VALUES | variant)) for record in (NodeService, HealthCheck, CheckType)
            )
            files = DefinitionFiles(directory := self.mktemp())
            files.store_service(PersistedService(service=service))
            files.store_check(PersistedCheck(check=check, chk_type=definition))
            self.successResultOf(files.commit())
            files = DefinitionFiles(directory)
            self.assertEqual(files.services(), [PersistedService(service=service)])
            self.assertEqual(files.checks(), [PersistedCheck(check=check, chk_type=definition)])

    def test_contentHash(self):
        """The hash changes with each field, except for those that Consul does not hash."""
        unhashed = set()
        for variant in VARIANTS.values():
            service = filled(AgentServiceResponse, VALUES | variant | {"ContentHash": LEFT_OUT})
            before = content_hash(from_json(AgentServiceResponse, service))
            for (*outer, last), value in leaves(service):
                changed = place = json.loads(json.dumps(service))
                for key in outer:
                    place = place[key]
                place[last] = not value if value is True else value * 2
                if content_hash(from_json(AgentServiceResponse, changed)) == before:
                    unhashed.add(".".join([*outer, last][:2] if outer[:1] == ["Proxy"] else [*outer, last][:1]))
        self.assertEqual(sorted(unhashed), ["Connect", "Datacenter", "Locality", "Proxy.EnvoyExtensions"])
