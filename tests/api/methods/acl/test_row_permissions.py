"""The exact permissions that each kind of row needs to be read or written."""

from functools import partial
from types import SimpleNamespace

from msgspec.structs import replace

from tests.api.methods.acl.permitted import EndpointTestCase, permitted, without_each
from tests.door.guarded import an_id
from txconsul.api.methods import txn, ui
from txconsul.api.methods.acl import filters
from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.pending_writes import PendingWrites
from txconsul.errors import PermissionDenied
from txconsul.records.catalog.nodes import CheckServiceNode, DeregisterRequest, Node, RegisterRequest, ServiceNode
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.command import Command
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.sessions import Session
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.txn import TxnResponse, TxnResult
from txconsul.records.ui import ServiceInfo

NODE, SERVICE = Node(node="n"), NodeService(id="id", service="s")
CHECK = HealthCheck(node="n", check_id="c")
SERVICE_CHECK = replace(CHECK, service_id="id", service_name="s")
PROXY = replace(SERVICE, kind="connect-proxy", proxy=ConnectProxyConfig(destination_service_name="d"))


def _sees_alone(visible, authorizer, row):
    return visible(authorizer, row)


def _sees_in_list(visible, authorizer, row):
    return authorizer.filter_readable([row], visible) == [row]


class ReadTests(EndpointTestCase):
    """The filters of responses."""

    def test_rows(self):
        """
        Each kind of row is visible with the permissions listed beside it, and hidden if any one of them is missing,
        both alone and in a list.
        """
        name = GatewayService().gateway
        link = GatewayService(gateway=replace(name, name="g"), service=replace(name, name="s"))
        node, service, both = "node:read:n", "service:read:s", "node:read:n service:read:s"
        for visible, row, needed in (
            (filters.service_node, ServiceNode(node="n", service_name="s"), both),
            (filters.placed_service, (NODE, SERVICE), both),
            (filters.check, CHECK, node),
            (filters.check, SERVICE_CHECK, both),
            (filters.instance, CheckServiceNode(node=NODE, service=SERVICE), both),
            (filters.behind_gateway, ServiceInfo(gateway_service=link), f"{service} service:read:g"),
            (filters.behind_gateway, ServiceInfo(gateway_service=link, node=NODE), f"{both} service:read:g"),
            (filters.session, Session(node="n"), "session:read:n"),
            (filters.result, TxnResult(), ""),
            (filters.result, TxnResult(kv=DirEntry(key=b"k")), "key:read:k"),
            (filters.result, TxnResult(node=NODE), node),
            (filters.result, TxnResult(service=SERVICE), service),
            (filters.result, TxnResult(check=CHECK), node),
            (filters.result, TxnResult(check=SERVICE_CHECK), service),
        ):
            for sees in (partial(_sees_alone, visible), partial(_sees_in_list, visible)):
                self.assertTrue(sees(permitted(needed), row), row)
                self.assertEqual([word for word, others in without_each(needed) if sees(others, row)], [], row)

    def test_mixedRows(self):
        """In a list, each row is judged by its own names, and the order stays."""
        rows = [HealthCheck(node=node, service_name=service) for node in "mn" for service in ("s", "", "t")]
        for permissions, expected in (
            ("node:read:n service:read:s", rows[3:5]),
            ("node_prefix:read: service:read:t", [rows[1], rows[2], rows[4], rows[5]]),
            ("node_prefix:read: service_prefix:read:", rows),
        ):
            authorizer = permitted(permissions)
            self.assertEqual(authorizer.filter_readable(rows, filters.check), expected)
            self.assertEqual(authorizer.filtered, expected != rows)

    def test_emptyName(self):
        """Only the service of a check is optional. Any other empty name needs a permission."""
        for sees in (_sees_alone, _sees_in_list):
            self.assertFalse(sees(filters.check, permitted("service:read:s"), HealthCheck(service_name="s")))
            self.assertFalse(sees(filters.service_node, permitted("node:read:n"), ServiceNode(node="n")))

    def test_incomplete(self):
        """A row that lacks the part by which it is checked is never visible."""
        for row in (CheckServiceNode(node=NODE), CheckServiceNode(service=SERVICE)):
            self.assertFalse(filters.instance(ALLOW_ALL, row))
            self.assertEqual(filters.instance.select(ALLOW_ALL, [row]), [])
        self.assertFalse(filters.behind_gateway(ALLOW_ALL, ServiceInfo()))

    def test_members(self):
        """C{Operator.Members} returns only the members whose node the token may read."""
        members = [{"Name": name, "Addr": "", "Port": 1, "Status": 1, "Tags": {}} for name in "ab"]
        self.server = SimpleNamespace(
            slices=self.server.slices, introspection=SimpleNamespace(members=lambda wan: members)
        )
        readable = self.call("Operator.Members", permitted("node:read:b")).members
        self.assertEqual([member.name for member in readable], ["b"])

    def test_results(self):
        """
        A transaction's results contain only the keys that the token may read, whether they are given as a tuple or a
        list.
        """
        results = [TxnResult(kv=DirEntry(key=key)) for key in (b"a", b"b")]
        for kind in (tuple, list):
            steps = txn._readable_response(TxnResponse(results=kind(results)), permitted("key:read:b"))
            readable = self.outcome(steps).results
            self.assertEqual((len(readable), [*readable], type(readable) is tuple), (1, results[1:], kind is tuple))

    def test_gateways(self):
        """Gateways that are not needed are read only for a token that must learn that some rows are hidden."""
        name = GatewayService().gateway
        rows = {one: [GatewayService(gateway=replace(name, name=one), service=replace(name, name=one))] for one in "ab"}
        store = SimpleNamespace(tables=SimpleNamespace(gateways=SimpleNamespace(all_names=rows.keys, rows=rows.get)))
        for token, needed, names, is_filtered in (
            (ALLOW_ALL, None, "ab", False),
            (ALLOW_ALL, {"a"}, "a", False),
            (permitted("service:read:a"), {"a"}, "a", True),
        ):
            readable = self.outcome(ui._readable_gateway_services(store, token, needed))
            self.assertEqual(([row.gateway.name for row in readable], token.filtered), ([*names], is_filtered))


class WriteTests(EndpointTestCase):
    """A write needs each name that its row has, has had, or is about to get."""

    def setUp(self):
        super().setUp()
        self.pending = PendingWrites()

    def register(self, node="n", **fields):
        self.served.write(Command.REGISTER, RegisterRequest(node=node, address="a", **fields))

    def propose(self, command):
        self.pending.add(self.store, command)

    def needs(self, permissions, method, *arguments):
        def require(authorizer):
            getattr(WritePermissions(self.store, self.pending, authorizer), f"require_{method}")(*arguments)

        self.assertNeeds(" ".join(word.replace(":", ":write:").rstrip(":") for word in permissions.split()), require)

    def test_nodes(self):
        """
        Writing a node needs permission for each stored or pending spelling of its name, and for each node with its ID.
        Creating a session on the node needs each spelling too.
        """
        self.register("Ab")
        self.register("old", id=an_id(1))
        self.propose(RegisterRequest(node="aB", address="other"))
        self.propose(RegisterRequest(node="next", id=an_id(1)))
        self.needs("node:ab node:Ab node:aB", "node_update", Node(node="ab"))
        self.needs("node:n node:old node:next", "node_update", Node(node="n", id=an_id(1)))
        self.needs("session:ab session:Ab session:aB", "new_session", "ab")
        for permissions, may in (("node_prefix:write:", True), ("node:write:ab node:write:Ab", False)):
            self.assertEqual(
                WritePermissions(self.store, self.pending, permitted(permissions)).may_write_node("ab"), may
            )

    def test_services(self):
        """
        Writing a service needs permission for its name and for the stored and pending services with its ID. A proxy
        also needs permission for its destination.
        """
        self.needs("service:s", "service", "n", replace(PROXY, kind=""))
        self.needs("service:s service:d", "service", "n", PROXY)
        self.register(service=replace(SERVICE, service="old"))
        self.propose(RegisterRequest(node="n", service=replace(PROXY, service="next")))
        self.needs("service:s service:old service:next service:d", "service", "n", SERVICE)

    def test_meshGateways(self):
        """Only a new mesh gateway with an unusual name needs C{mesh:write}, also in place of another service."""
        gateway = replace(SERVICE, kind="mesh-gateway")
        self.needs("service:mesh-gateway", "service", "n", replace(gateway, service="mesh-gateway"))
        self.needs("service:s", "service", "n", replace(gateway, kind="ingress-gateway"))
        self.needs("service:s mesh:", "service", "n", replace(gateway, kind="Mesh-Gateway"))
        self.register(service=SERVICE)
        self.needs("service:s mesh:", "service", "n", gateway)
        self.register(service=gateway)
        self.needs("service:s", "service", "n", gateway)
        self.needs("service:s service:new mesh:", "service", "n", replace(gateway, service="new"))

    def test_checks(self):
        """
        Writing a check needs permission for its service, or for its node if it has no service ID, and also for the
        owners of the stored and pending checks with its ID.
        """
        self.needs("node:n", "check", CHECK)
        self.needs("node:n service:s", "check", replace(CHECK, service_name="s"))
        self.needs("service:s", "check", SERVICE_CHECK)
        self.register(service=replace(SERVICE, service="old"), check=SERVICE_CHECK)
        self.needs("node:n service:old", "check", CHECK)
        self.propose(RegisterRequest(node="n", checks=(replace(SERVICE_CHECK, service_id="x", service_name="next"),)))
        self.needs("service:old service:next", "stored_check", "n", "c")

    def test_checkOfNewService(self):
        """
        A check without a service name is denied to a token for the service C{s}, until the same request has written
        C{s} under the check's service ID.
        """
        permissions = WritePermissions(self.store, self.pending, permitted("service:write:s"))
        check = replace(SERVICE_CHECK, service_name="")
        self.assertRaises(PermissionDenied, permissions.require_check, check)
        permissions.require_service("n", SERVICE)
        permissions.require_check(check)

    def test_configEntries(self):
        """An entry needs its kind's permission, for each spelling of its name."""
        self.needs("mesh:", "config_entry", MeshConfigEntry, "mesh")
        entry = ServiceConfigEntry(kind="service-defaults", name="Ab")
        self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))
        self.propose(ConfigEntryRequest(op="upsert", entry=replace(entry, name="aB")))
        self.needs("service:ab service:Ab service:aB", "config_entry", ServiceConfigEntry, "ab")

    def test_queries(self):
        """
        Writing a prepared query needs permission for its name and for the name that a pending update gives it. A query
        without a name needs no permission, unless it is or is becoming a template.
        """
        query = PreparedQuery(id=an_id(1))
        template = replace(query, template=replace(query.template, type="name_prefix_match"))
        for pending in (PreparedQueryRequest(op="update", query=query), PreparedQueryRequest(op="update")):
            self.propose(pending)
        self.propose(PreparedQueryRequest(op="delete", query=replace(query, name="deleted")))
        self.needs("", "stored_query", query)
        self.assertRaises(PermissionDenied, self.needs, "", "query", template)
        self.propose(PreparedQueryRequest(op="update", query=replace(query, name="next")))
        self.needs("query:q query:next", "stored_query", replace(query, name="q"))
        self.propose(PreparedQueryRequest(op="update", query=replace(template, id=an_id(2))))
        self.assertRaises(PermissionDenied, self.needs, "", "stored_query", replace(query, id=an_id(2)))

    def test_changedNodes(self):
        """
        A registration counts as changing its node if the node is new, if a pending write changes or deletes it, or if
        its address differs and the update of the node is not skipped.
        """
        self.register()
        node = self.store.tables.nodes.rows["n"]
        moved = replace(node, address="b")
        for pending, written, skips, changes in (
            (None, node, False, False),
            (None, moved, False, True),
            (None, moved, True, False),
            (None, replace(node, node="new"), True, True),
            (RegisterRequest(node="n", address="a"), node, False, False),
            (RegisterRequest(node="n", address="b"), node, False, True),
            (DeregisterRequest(node="n"), node, True, True),
            (DeregisterRequest(node="n", service_id="id"), node, True, False),
            (DeregisterRequest(node="n", check_id="c"), node, True, False),
        ):
            self.pending = PendingWrites()
            self.propose(pending)
            self.assertEqual(self.pending.changes_node(self.store, written, skips), changes, (pending, written, skips))
