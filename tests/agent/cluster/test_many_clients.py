"""The work of a diagnosis of many client agents, in lines of Python instead of time."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.many_clients import PROBLEMS, ManyClients
from tests.cli.invoking import invoke
from tests.request_sizes.measuring import StepCounter

#: Lines in one turn. They take about half of the 25 ms that a turn may take.
TURN_LINES_MAX = 250_000


class ManyClientsTests(SynchronousTestCase):
    @slow
    def test_diagnosis(self):
        """
        A diagnosis of 5,000 client agents, of which 500 have problems, runs in short turns of the reactor. Each kind of
        problem is one finding, and the output stays short.
        """
        counter = StepCounter()
        clients = ManyClients(counter)
        self.addCleanup(clients.close)
        server = clients.cluster["server1"]
        with counter.counting():
            body, longest, _ = clients.diagnose(server)
        self.assertTrue(0 < longest * StepCounter.LINES_PER_SECOND < TURN_LINES_MAX, longest)
        found = json.loads(body)["Findings"]
        self.assertEqual([len(one["Nodes"]) for one in found], [100] * len(PROBLEMS))
        for one in found:
            self.assertIn("and 95 more", one["Cause"])
        self.assertLess(len(body), 64_000)
        lines = invoke("operator", "doctor", "-token", clients.viewer, agent=Connected(server)).out.splitlines()
        self.assertTrue(len(found) < len(lines) <= 40, lines)
