"""The catalog changes after the leader has found the leftover probe of a node, and before it deletes that."""

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.basics.steps import finish
from txconsul.records.catalog.external_checks import EXTERNAL_NODE, POLL_SECONDS, PROBE_ID, PROBE_NAME, ShareRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import SERF_HEALTH, HealthCheck
from txconsul.state.check_assignments import CheckAssignments


class ProbeRemovalTests(SynchronousTestCase):
    def setUp(self):
        self.state, self.assignments = Driven(), CheckAssignments()
        probe = HealthCheck(node="db", check_id=PROBE_ID, name=PROBE_NAME)
        self.state.register("db", node_meta={EXTERNAL_NODE: "true"}, check=probe)
        self.assignments.take(ShareRequest(node="agent"), lambda *permission: True, None, 0)
        finish(self.assignments.update(self.state.store, 2 * POLL_SECONDS))
        self.assertEqual(len(self.removals()), 1)

    def removals(self):
        return self.assignments.probe_removals(self.state.store.tables, "agent")

    def test_noLongerExternal(self):
        """The removal of a leftover probe check is no longer proposed once its node stops being external."""
        self.state.register("db", node_meta={EXTERNAL_NODE: "false"})
        self.assertEqual(self.removals(), [])

    def test_agent(self):
        """The removal of a leftover probe check is no longer proposed once an agent has joined with the node's name."""
        self.state.check("db", SERF_HEALTH)
        self.assertEqual(self.removals(), [])

    def test_esm(self):
        """The removal of a leftover probe check is no longer proposed once a C{consul-esm} service is registered."""
        self.state.register("monitor", service=NodeService(id="esm", service="consul-esm"))
        self.assertEqual(self.removals(), [])

    def test_beingRemoved(self):
        """No removal is proposed while earlier ones are being committed."""
        self.assignments.is_removing = True
        self.assertEqual(self.removals(), [])
