"""Which removals of instances count as the loss of a service, and for how long."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.duration import SECOND
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.health import SERF_HEALTH, HealthCheck
from txconsul.state.catalog.lost_services import KEPT_SECONDS, LOSSES_MAX
from txconsul.state.commands import COMMANDS
from txconsul.state.store import Store


class LossTests(SynchronousTestCase):
    """The time of each log entry, in seconds, is its index."""

    def setUp(self):
        self.store = Store()
        self.writer = self.store.registrations

    def register(self, index, node, *names, has_agent=True):
        check = HealthCheck(node=node, check_id=SERF_HEALTH) if has_agent else None
        for name in names:
            self.writer.register(
                index, RegisterRequest(node=node, service=NodeService(id=name, service=name), check=check)
            )

    def end_batch(self, index):
        """Return the seconds, the service and the node of each loss."""
        self.store.failure_times.note(index, lambda entry: (entry * SECOND, False), 0.0)
        self.store.applied()
        return [(time // SECOND, service, node) for time, service, node in self.store.failure_times.losses.values()]

    def test_oneBatch(self):
        """In a batch of many entries, as after a restart, an earlier deregistration does not count as a loss."""
        self.register(1, "a", "billing", "retired")
        self.register(2, "b", "mail")
        self.writer.delete_service(3, "a", "retired")
        self.writer.delete_node(4, "a")
        self.writer.delete_node(5, "b")
        self.assertEqual(self.end_batch(9), [(5, "mail", "b"), (4, "billing", "a")])

    def remove_part(self, index, node, name):
        """Apply the command that removes one instance of a large node before that node."""
        request = DeregisterRequest(node=node, service_id=name, with_node=True)
        COMMANDS[Command.DEREGISTER].function(self.store, index, request)

    def test_largeNode(self):
        """The instances that the leader removes before their large node are lost with it."""
        self.register(1, "A", "billing", "mail", "web")
        self.register(2, "b", "shop")
        self.remove_part(3, "a", "billing")
        self.assertEqual(self.end_batch(3), [(3, "billing", "A")])
        self.writer.delete_node(4, "b")
        self.remove_part(5, "a", "mail")
        self.writer.delete_node(6, "a")
        self.assertEqual(self.end_batch(6), [(6, "web", "A"), (5, "mail", "A"), (4, "shop", "b"), (3, "billing", "A")])

    def test_largeExternalNode(self):
        """The services of a large node without an agent are not lost either."""
        self.register(1, "a", "billing", has_agent=False)
        self.remove_part(2, "a", "billing")
        self.assertEqual(self.end_batch(2), [])

    def test_partAlreadyRemoved(self):
        """An instance that was deregistered just before its part was applied is not lost."""
        self.register(1, "a", "billing")
        self.writer.delete_service(2, "a", "billing")
        self.remove_part(3, "a", "billing")
        self.assertEqual(self.end_batch(3), [])

    def test_externalNode(self):
        """A node without an agent is removed only on purpose, so its services are not lost."""
        self.register(1, "a", "billing", has_agent=False)
        self.writer.delete_node(2, "a")
        self.assertEqual(self.end_batch(2), [])

    def test_expiry(self):
        """A loss is remembered for an hour."""
        self.register(1, "a", "billing")
        self.writer.delete_node(2, "a")
        self.assertEqual(self.end_batch(2 + KEPT_SECONDS), [(2, "billing", "a")])
        self.assertEqual(self.end_batch(3 + KEPT_SECONDS), [])

    def test_limit(self):
        """Past the limit, the oldest losses are dropped."""
        self.register(1, "a", "billing")
        self.register(2, "b", *[f"web{number}" for number in range(LOSSES_MAX)])
        self.writer.delete_node(3, "a")
        self.writer.delete_node(4, "b")
        self.assertEqual({node for _, _, node in self.end_batch(4)}, {"b"})
