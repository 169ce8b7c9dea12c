"""The setting C{node_id} replaces the file C{node-id} only once the cluster has accepted it."""

from tests import slow
from tests.agent.damage.deployments import ALONE, BY_HAND, THREE, Kind
from tests.remedies.data_directory_case import DataDirectoryTestCase

NEW_ID = "5b1f6c0e-7d52-4a3b-9c41-0e8f2a6d7b90"


class NodeIDTestCase(DataDirectoryTestCase):
    def stored_id(self, agent):
        return (agent.data / "node-id").read_text().strip()

    def run_with(self, agent, node_id):
        """Run an agent for a while with the setting, and start it again without. Return its ID then."""
        self.stop(agent)
        self.add(agent, "node_id", f'"{node_id}"')
        agent.start()
        self.cluster.advance(20)
        self.stop(agent)
        self.change(agent, "node_id = .*", "")
        agent.start()
        self.cluster.advance(5)
        return agent.do("GET", "agent/self", token=self.root)["Config"]["NodeID"]


@slow
class SingleServerTests(NodeIDTestCase):
    kind = Kind(BY_HAND, ALONE)

    def test_mistaken(self):
        """A server leads again with its data when a mistaken ID is taken out, also if it has a snapshot."""
        self.deployment.start()
        self.snapshot()
        own = self.stored_id(self.server)
        self.assertEqual(self.run_with(self.server, NEW_ID), own)
        self.write(self.server, "afterwards")


@slow
class ThreeServersTests(NodeIDTestCase):
    kind = Kind(BY_HAND, THREE)

    def setUp(self):
        super().setUp()
        self.deployment.start()

    def test_acceptedServer(self):
        """A server keeps the ID under which the leader has added it."""
        self.assertEqual(self.run_with(self.others[0], NEW_ID), NEW_ID)
        self.assertHealed()

    def test_idOfAnotherServer(self):
        """A server does not keep the ID of another one, although its Raft group has that ID."""
        server, other = self.others
        own = self.stored_id(server)
        self.assertEqual(self.run_with(server, self.stored_id(other)), own)
        self.assertHealed()

    def test_acceptedClient(self):
        """A client agent keeps the ID with which the catalog has it."""
        self.assertEqual(self.run_with(self.client, NEW_ID), NEW_ID)

    def test_clientWithIDOfAnotherAgent(self):
        """A client agent does not keep the ID of another running agent."""
        own = self.stored_id(self.client)
        self.assertEqual(self.run_with(self.client, self.stored_id(self.server)), own)
