"""What pages say while there is no leader."""

import re

from tests.browser.browser import WindowTestCase
from tests.browser.outages import call
from tests.browser.shared_agents import SharedAgentsTestCase
from tests.real.cluster import HTTP_PORT, Cluster

#: The probes find no leader. The servers last heard one at C{lostAt}, which is an hour ago at first.
NO_LEADER = """
const real = fetch;
window.lostAt = Date.now() - 3600e3;
window.fetch = async (path, request) => {
  if (path.includes("/status/leader")) return new Response('""');
  if (!path.includes("ui-probe")) return real(path, request);
  return new Response("[]", {headers: {"X-Consul-LastContact": Date.now() - lostAt}});
};
"""
BANNER_HOURS = """
const time = document.querySelector(".banner time");
return time && Math.round((Date.now() - Date.parse(time.dateTime)) / 3600e3);
"""


class SecondOutageTests(SharedAgentsTestCase):
    def test_leaderBetweenProbes(self):
        """The banner has the time of the second outage, although no probe has met the leader in between."""
        self.run_first(NO_LEADER)
        self.open("dc1/nodes")
        self.assertEventually(lambda: self.browser.execute_script(BANNER_HOURS), 1)
        self.browser.execute_script("lostAt = Date.now()")
        self.assertEventually(lambda: self.browser.execute_script(BANNER_HOURS), 0)


class DeadNodeTests(WindowTestCase):
    def two_servers(self):
        """Return a server that shows the UI, and another one with the service C{web}."""
        cluster = Cluster(self.directory, servers=2, ui_config={"enabled": True})
        self.addCleanup(cluster.stop)
        cluster.start()
        viewer, dead = cluster.servers
        self.site = f"http://{viewer.host}:{HTTP_PORT}"
        self.comes(lambda: len(call(viewer, "GET", "/v1/health/state/passing")), 2)
        call(dead, "PUT", "/v1/agent/service/register", {"Name": "web"})
        return viewer, dead

    def test_counts(self):
        """The sidebar and the lists of instances count an agent that only gossip has lost."""
        viewer, dead = self.two_servers()
        self.comes(lambda: len(call(viewer, "GET", "/v1/health/service/web?stale")), 1)
        dead.kill()
        self.open("dc1/services/web/instances")
        self.sees("1 of 1 instance needs attention", "Gossip has lost the agent")
        mark = "nav a[href$='/nodes'] .mark.critical[data-count='1']"
        self.until(lambda page: page.find_element("css selector", mark), "the mark of Nodes")
        self.open(f"dc1/nodes/{dead.name}/service-instances")
        self.until(lambda page: page.find_element("css selector", ".list .row .state.critical"), "a critical instance")

    def test_inMaintenance(self):
        """One of two servers dies in maintenance. All pages show it as they would with a leader."""
        viewer, dead = self.two_servers()
        call(dead, "PUT", "/v1/agent/maintenance?enable=true")
        self.comes(lambda: [len(one["Checks"]) for one in call(viewer, "GET", "/v1/health/service/web?stale")], [2])
        dead.kill()
        for page in (f"services/web/instances/{dead.name}/web", f"nodes/{dead.name}"):
            self.open(f"dc1/{page}")
            self.sees(f"The agent on {dead.name} does not respond", "Discovery does not know", "once it runs again")
            self.assertNotIn("would register it again", self.text())
        self.click("Nodes")
        self.sees("2 nodes, 1 in maintenance")
        self.click("Overview")
        self.until(lambda _: re.search(r"Nodes\s+1\s+of 2 healthy", self.text()), "the number of healthy nodes")
        self.assertNotIn("failing node", self.text())
