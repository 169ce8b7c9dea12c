"""A server that is not in its own Raft group says why."""

from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

NEW_ID = "5b1f6c0e-7d52-4a3b-9c41-0e8f2a6d7b90"


@slow
class OwnGroupTests(SynchronousTestCase):
    def setUp(self):
        self.said = []

        def observe(event):
            if "its own Raft group" in (line := formatEvent(event)):
                self.said.append(line)

        globalLogPublisher.addObserver(observe)
        self.addCleanup(globalLogPublisher.removeObserver, observe)

    def make(self, servers):
        self.cluster = MemoryCluster(servers, 0)
        self.addCleanup(self.cluster.stop)
        self.server = self.cluster["server1"]

    def start(self):
        self.cluster.start()
        self.cluster.advance(15)

    def restart(self, server, node_id):
        server.kill()
        server.node_id = node_id
        server.start()
        self.cluster.advance(20)

    def test_single(self):
        """
        A single server that restarts with another node ID logs both IDs and the file C{node-id} once, and the doctor
        reports C{outside-raft-group}.
        """
        self.make(1)
        self.start()
        own = self.server.node_id
        self.restart(self.server, NEW_ID)
        (line,) = self.said
        for text in (own, NEW_ID, "node-id"):
            self.assertIn(text, line)
        findings = self.server.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
        self.assertIn("outside-raft-group", [one["Problem"] for one in findings])
        self.assertIn("node-id", findings[0]["Action"])

    @slow
    def test_addedAgain(self):
        """The warning ends when a leader adds the server."""
        self.make(3)
        self.start()
        server = self.cluster["server3"]
        for other in ("server1", "server2"):
            self.cluster[other].kill()
        self.restart(server, NEW_ID)
        self.assertEqual(server.agent._basic.warnings.codes, ("outside-raft-group",))
        for other in ("server1", "server2"):
            self.cluster[other].start()
        self.cluster.advance(120)
        self.assertEqual(server.agent._basic.warnings.codes, ())

    def test_newServer(self):
        """
        A new server without data does not warn that it is outside its Raft group while it waits for the other servers.
        """
        self.make(3)
        self.server.start()
        self.cluster.advance(30)
        for other in ("server2", "server3"):
            self.cluster[other].start()
        self.cluster.advance(30)
        self.assertEqual(self.said, [])
