"""The search for what is failing, while the catalog changes."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.acl.permitted import permitted
from tests.state.driving import Driven
from txconsul.api.methods.catalog.failing import failing
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.records.catalog.failing import FailingRequest
from txconsul.records.catalog.services import NodeService


def failing_services():
    """Return a state in which the services C{db} and C{web} of one node are critical."""
    state = Driven()
    for name in ("db", "web"):
        state.register("n1", service=NodeService(id=name, service=name))
        state.check("n1", name, "critical", service_id=name)
    return state


class ChangeTests(SynchronousTestCase):
    """Writes between the steps of a search."""

    def test_deregistered(self):
        """An instance may be deregistered after any step. The other services are still listed."""
        for authorizer in (ALLOW_ALL, permitted("node:read:n1 service:read:db service:read:web")):
            for done in range(len([*failing(failing_services().store, FailingRequest(), authorizer)])):
                state = failing_services()
                steps = failing(state.store, FailingRequest(), authorizer)
                for _ in range(done):
                    next(steps)
                state.deregister("n1", service_id="web")
                self.assertIn([service.name for service in finish(steps)[1].services], (["db"], ["db", "web"]))
