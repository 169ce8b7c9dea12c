"""C{Health.ReportStatus} changes only the status and output of an existing check of a node that the token may write."""

from msgspec.structs import replace

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from txconsul.api.methods.all_methods import METHODS
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.records.catalog.check_status import NO_SUCH_CHECK, OUTDATED, WRITTEN
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.health import HealthCheck, HealthCheckDefinition

METHOD = "Health.ReportStatus"
SERVICE = NodeService(id="db1", service="db", address="10.0.0.2", port=80, tags=("a",))
INSTANCE = {"service_id": "db1", "service_name": "db", "service_address": "10.0.0.2", "service_port": 80}
OF_NODE = {"service_id": "", "service_name": "", "service_address": "", "service_port": 0}


class ReportStatusTests(EndpointTestCase):
    """The nodes C{n} and C{other} each have a service with the critical check C{c}."""

    def setUp(self):
        super().setUp()
        for node in ("n", "other"):
            self.register(node, notes="notes", definition=HealthCheckDefinition(http="http://db"))

    def register(self, node="n", **fields):
        check = HealthCheck(**{"node": node, "check_id": "c", "service_id": "db1", "status": "critical", **fields})
        self.served.write(Command.REGISTER, RegisterRequest(node=node, address="a", service=SERVICE, checks=(check,)))

    def prepare(self, permissions="node:write:n", **fields):
        request = {"node": "n", "check_id": "c", "status": "passing", "output": "new", **INSTANCE, **fields}
        return self.call(METHOD, permitted(permissions), **request)

    def commit(self, command):
        response = self.outcome(self.served.context.propose(Command.TXN, command))
        return METHODS[METHOD].after(command, response, self.leader)

    def test_onlyTheResult(self):
        """A report changes only the status and the output of its check, and leaves the other node's check as it is."""
        other = self.store.catalog.check("other", "c")
        for status in ("passing", "warning", "critical"):
            before = self.store.catalog.check("n", "c")
            self.assertEqual(self.commit(self.prepare(status=status)), WRITTEN)
            after = self.store.catalog.check("n", "c")
            self.assertEqual(after, replace(before, status=status, output="new", modify_index=after.modify_index))
        self.assertEqual(self.store.catalog.check("other", "c"), other)

    def test_permission(self):
        """
        A report is denied unless the token may write the node under its stored name, whether or not the check exists.
        """
        for permissions in ("", "node:read:n", "node:write:other", "service:write:db"):
            for check_id in ("c", "absent"):
                self.assertRaises(PermissionDenied, self.prepare, permissions, check_id=check_id)
        self.assertRaises(PermissionDenied, self.prepare, "node:write:N", node="N")

    def test_status(self):
        """A report with an empty, unknown or capitalized status is refused."""
        for status in ("", "maintenance", "Passing"):
            self.assertRaises(InvalidRequest, self.prepare, status=status)

    def test_createsNothing(self):
        """A report for a check that only another node has returns C{NO_SUCH_CHECK}."""
        self.register("other", check_id="d")
        self.assertEqual(self.prepare(check_id="d").value, NO_SUCH_CHECK)

    def test_checksWithoutResults(self):
        """
        A report for the check of gossip, of maintenance mode or of a session returns C{NO_SUCH_CHECK}, in either letter
        case. A report for an ordinary check of the node is written.
        """
        for fields in (
            {"check_id": "serfHealth"},
            {"check_id": "_node_maintenance"},
            {"check_id": "_service_maintenance:db1"},
            {"check_id": "lock", "type": "session"},
        ):
            self.register(service_id="", **fields)
            for spelling in (fields["check_id"], fields["check_id"].upper()):
                self.assertEqual(self.prepare(check_id=spelling, **OF_NODE).value, NO_SUCH_CHECK)
        self.register(service_id="", check_id="disk")
        self.assertEqual(self.commit(self.prepare(check_id="disk", **OF_NODE)), WRITTEN)

    def test_otherInstance(self):
        """A report whose service ID, name, address or port differs from the catalog's returns C{NO_SUCH_CHECK}."""
        for fields in (
            {"service_id": "x"},
            {"service_name": "x"},
            {"service_address": "x"},
            {"service_port": 1},
            OF_NODE,
        ):
            self.assertEqual(self.prepare(**fields).value, NO_SUCH_CHECK)

    def test_earlierWrites(self):
        """
        A report returns C{OUTDATED} and undoes nothing if its check is replaced or deregistered before it is applied.
        """
        command = self.prepare()
        self.register(notes="replaced")
        self.assertEqual((self.commit(command), self.store.catalog.check("n", "c").notes), (OUTDATED, "replaced"))
        command = self.prepare()
        self.served.write(Command.DEREGISTER, DeregisterRequest(node="n", check_id="c"))
        self.assertEqual((self.commit(command), self.store.catalog.check("n", "c")), (OUTDATED, None))
