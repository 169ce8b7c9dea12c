"""The watches of an agent in memory that gets its default token after its start."""

import json

from twisted.internet.defer import succeed

from tests import slow
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from txconsul.agent.lifecycle import agent


@slow
class LateDefaultTokenTests(LoggingTestCase):
    """A client agent watches the list of nodes, which the anonymous token sees as empty."""

    def setUp(self):
        super().setUp()
        self.results = []
        self.patch(agent, "handler_of", lambda *_: self.handle)
        self.client = self.start(clients=1, acl=acl(), watches=[{"type": "nodes", "args": ["x"]}])["client1"]
        self.results.clear()

    def handle(self, change):
        self.results.append([node["Node"] for node in json.loads(change.line)])
        return succeed(True)

    def test_setByHTTP(self):
        """The handler gets the data that a default token from the HTTP API may read."""
        ask(self.client, "PUT", "agent/token/default", {"Token": ROOT})
        self.cluster.advance(0.1)
        self.assertEqual(self.results, [["client1", "server1"]])

    def test_setByReload(self):
        """The handler gets the data that a reloaded default token may read."""
        self.client.configuration["acl"] = acl(tokens={"agent": ROOT, "default": ROOT})
        ask(self.client, "PUT", "agent/reload")
        self.cluster.advance(0.1)
        self.assertEqual(self.results, [["client1", "server1"]])
