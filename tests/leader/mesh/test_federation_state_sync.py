"""The leader publishes the mesh gateways of its datacenter."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.errors import NoLeader
from txconsul.leader.mesh.federation_state_sync import Federation
from txconsul.leader.state_watcher import RETRY_SECONDS
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.mesh.federation import FederationStateOf
from txconsul.records.query import Context
from txconsul.state.commands import apply


class FederationTests(SynchronousTestCase):
    """A leader of dc1."""

    def setUp(self) -> None:
        self.served = Served()
        self.duty = Federation(self.served.context, "dc1")
        self.addCleanup(lambda: self.duty.running and self.duty.stopService())
        self.index = 1000

    def change(self, command: Command, request: object) -> None:
        """Change the catalog, and advance the time a little."""
        self.index += 1
        apply(self.served.store, self.index, command, request)
        self.served.store.applied()
        self.served.clock.pump([0, 0, 0])

    def register(self, kind: str) -> None:
        """Register an instance of a kind."""
        service = NodeService(id=kind, service=kind or "web", kind=kind, port=443)
        self.change(Command.REGISTER, RegisterRequest(node="n1", address="10.0.0.1", service=service))

    def published(self) -> list[str]:
        """Return the names of the published gateways."""
        state = self.served.door.call("FederationState.Get", FederationStateOf(name="DC1"), Context()).value
        return [one.service.service for one in state.mesh_gateways or ()]

    def test_toldAsItChanges(self) -> None:
        """
        The duty first publishes an empty list of mesh gateways, then the list after each change of a gateway.
        Registering an ordinary service writes nothing.
        """
        self.duty.startService()
        self.served.clock.pump([0, 0])
        self.assertEqual(self.published(), [])
        self.register("mesh-gateway")
        self.assertEqual(self.published(), ["mesh-gateway"])
        written = len(self.served.consensus.proposed)
        self.register("")
        self.assertEqual(len(self.served.consensus.proposed), written)
        self.change(Command.DEREGISTER, DeregisterRequest(node="n1", service_id="mesh-gateway"))
        self.assertEqual(self.published(), [])

    def test_interval(self) -> None:
        """Changes within the interval are published together, at its end."""
        self.duty = Federation(self.served.context, "dc1", 5)
        self.duty.startService()
        self.served.clock.pump([0, 0])
        self.register("mesh-gateway")
        self.served.clock.pump([4.9])
        self.assertEqual(self.published(), [])
        self.served.clock.pump([0.1, 0, 0])
        self.assertEqual(self.published(), ["mesh-gateway"])

    def test_nextLeader(self) -> None:
        """
        A second leader does not publish the unchanged list of mesh gateways again, and a stopped duty leaves no timer.
        """
        for _ in range(2):
            self.duty.startService()
            self.served.clock.pump([0, 0])
            self.duty.stopService()
        self.assertEqual(len(self.served.consensus.proposed), 1)
        self.assertEqual(self.served.clock.getDelayedCalls(), [])

    def test_again(self) -> None:
        """A failed update is retried."""
        self.served.consensus.refused = NoLeader()
        self.duty.startService()
        self.assertEqual(len(self.served.consensus.proposed), 0)
        self.served.consensus.refused = None
        self.served.clock.advance(RETRY_SECONDS)
        self.assertEqual(self.published(), [])

    def test_token(self) -> None:
        """Requests to the primary datacenter have the replication token."""
        server, shown = self.served.context, []

        def ask(method: str, request: object, context: Context) -> None:
            shown.append(context)

        self.patch(server, "ask", ask)
        server.acl.replication_token = lambda: "secret"
        server.primary = "dc0"
        self.duty.startService()
        self.assertEqual(shown, [Context(token="secret")])
