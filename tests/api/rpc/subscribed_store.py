"""A store for the tests of subscriptions."""

from unittest.mock import MagicMock

from txconsul.state.db.watches import Watches


class SubscribedStore:
    """Has the same instances for each service."""

    def __init__(self, index, *instances):
        self.watches, self.catalog = Watches(), MagicMock()
        self.change(index, *instances)

    def change(self, index, *instances):
        """Set the current instances."""
        self.catalog.check_service_nodes.return_value = self.catalog.mesh_instances.return_value = index, [*instances]
        self.watches.wake_all()
