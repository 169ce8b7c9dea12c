"""The callers that a Twisted server in the mesh reports."""

from tests import slow
from tests.client.mesh_programs import ProgramsTestCase
from txconsul.client.mesh import call_counter


@slow
class ReportTests(ProgramsTestCase):
    def page(self):
        self.cluster.advance(3)
        return self.ask("GET", "txconsul/mesh/calls?destination=db").json()

    def test_callers(self):
        """Allowed and denied connections are counted, and the instance is no gap."""
        self.serve()
        self.call(), self.call(), self.call(self.endpoint(source="shop"))
        self.cluster.advance(60)
        page = self.page()
        counts = [(one["Source"], one["Allowed"], one["Count"]) for one in page["Calls"]]
        self.assertEqual((counts, page["Destinations"][0]["Gaps"]), ([("shop", False, 1), ("web", True, 2)], []))

    def test_openConnection(self):
        """A connection keeps its row current for as long as it is open."""
        self.serve()
        caller, times = self.call(), []
        for closes in (False, False, True, False):
            self.cluster.advance(100)
            times.append(self.page()["Calls"][0]["LastSeen"])
            if closes:
                caller.transport.loseConnection()
        self.cluster.advance(100)
        self.assertTrue(times[0] < times[1] < times[2], times)
        self.assertEqual([(one["LastSeen"], one["Count"]) for one in self.page()["Calls"]], [(times[3], 1)])

    def test_noRoom(self):
        """A caller for which the program has no room makes the instance a gap."""
        self.patch(call_counter, "WAITING_MAX", 0)
        self.serve()
        self.call()
        self.cluster.advance(30)
        self.assertIn("no room", self.page()["Destinations"][0]["Gaps"][0])
