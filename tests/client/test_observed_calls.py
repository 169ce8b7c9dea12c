"""The callers that Twisted servers in the mesh and the built-in proxy report."""

from random import Random

from tests import slow
from tests.agent.cluster.memory_mesh import ACL
from tests.client.mesh_programs import ProgramsTestCase
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.proxy import BuiltinProxy
from txconsul.cli.proxy.registration import SelfRegistration
from txconsul.cli.proxy.settings import BuiltinProxySettings, Public, UpstreamPort
from txconsul.client.mesh import call_counter
from txconsul.net.http_client.agent_settings import ClientSettings


@slow
class ReportTests(ProgramsTestCase):
    def page(self, name="db"):
        self.cluster.advance(3)
        return self.ask("GET", f"txconsul/mesh/calls?destination={name}").json()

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

    def test_builtinProxy(self):
        """A built-in proxy that has registered itself is found by its port."""
        self.serve()
        public = Public("10.9.0.1", 9001, ("127.0.0.1", 9002))
        agent = ProxyAgent(self.host, ClientSettings(f"{self.agent.address}:8500", token=ACL["tokens"]["agent"]))
        settings = BuiltinProxySettings("api", public, (UpstreamPort("db", 9002),))
        proxy = BuiltinProxy(agent, Random(1), self.host.clock.seconds, settings=settings)
        SelfRegistration(agent, "api", public).setServiceParent(proxy)
        proxy.startService()
        self.addCleanup(lambda: self.cluster.result(proxy.stopService()))
        self.cluster.advance(4)
        self.call(self.endpoint("api"))
        page = self.page("api")
        self.assertEqual(([one["Source"] for one in page["Calls"]], page["Destinations"][0]["Gaps"]), (["web"], []))

    def test_backlog(self):
        """Callers that do not fit into one report follow at once, also while their connections stay open."""
        self.patch(call_counter, "REPORT_CALLS_MAX", 1)
        self.serve()
        self.call(), self.call(self.endpoint(source="shop"))
        self.cluster.advance(2)
        self.assertEqual([one["Source"] for one in self.page()["Calls"]], ["shop", "web"])

    def test_noRoom(self):
        """A caller for which the program has no room makes the instance a gap."""
        self.patch(call_counter, "WAITING_MAX", 0)
        self.serve()
        self.call()
        self.cluster.advance(30)
        self.assertIn("no room", self.page()["Destinations"][0]["Gaps"][0])
