"""The overview, and the pages of servers, members and requests, while the cluster works."""

import json
import tarfile

from tests import long_search
from tests.browser.browser import MANAGER, BrowserTestCase, task
from tests.browser.scripts import refusing
from tests.real.process import PATIENT_GOSSIP, until

ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}
DISK = {"Name": "disk", "Status": "critical"}
#: Changes each diagnosis by the function C{window.change}, if there is one.
CHANGE_DIAGNOSIS = """{
  const ask = fetch;
  window.fetch = async (path, options) => {
    const response = await ask(path, options);
    if (!path.includes("/diagnosis") || !response.ok || !window.change) return response;
    const diagnosis = await response.json();
    change(diagnosis);
    return new Response(JSON.stringify(diagnosis));
  };
}"""
WITH_JOBS = """window.change = (diagnosis) => {
  const job = (Name, Subject, State) => ({Name, Subject, State, Title: Name, Node: "one", LastSuccess: 1e9});
  diagnosis.Findings = [];
  diagnosis.Summary.Jobs = [
    job("backup", "/backups", "ok"), job("peering", "west", "ok"), job("peering_updates", "west", "retrying")
  ];
}"""
WITHOUT_LEADER = "window.change = ({Summary}) => Object.assign(Summary, {Leader: '', Jobs: []})"
GREEN_PARTS = """return [...document.querySelectorAll(".group, .tile")]
  .filter((one) => /^(Backups|Peers|Last backup|Nodes)/.test(one.innerText))
  .filter((one) => one.querySelector("[aria-label=healthy]")).length
"""
#: Makes the responses about members, servers and datacenters say that each dials out.
DIALING_OUT = """{
  const ask = fetch;
  window.fetch = async (path, options) => {
    const response = await ask(path, options);
    if (!/members|diagnosis|txconsul\\/datacenters/.test(path) || !response.ok) return response;
    const mark = (_, one) => (one?.Name ? {...one, DialsOut: true, Tags: {...one.Tags, ft_do: "1"}} : one);
    return new Response(JSON.stringify(JSON.parse(await response.text(), mark)), response);
  };
}"""
MARKS = (
    "return [...document.querySelectorAll('aside nav .mark')].map((one) => [one.parentNode.innerText, one.ariaLabel])"
)


class ClusterTests(BrowserTestCase):
    """With access control."""

    more = {"acl": ACL}

    def token(self, rules: str) -> str:
        """The secret of a new token."""
        policy = self.api("PUT", "/v1/acl/policy", {"Name": "some", "Rules": rules})
        return self.api("PUT", "/v1/acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]

    def marks(self) -> dict[str, str]:
        """The marks of the sidebar, as a screen reader says them."""
        return {entry.strip(): mark for entry, mark in self.browser.execute_script(MARKS)}

    def assertRefuses(self, button: str, reason: str) -> None:
        """A button is disabled, and says why."""
        self.until(lambda _: reason in (self.named(button).get_attribute("title") or ""), reason)
        self.assertEqual(self.named(button).get_attribute("aria-disabled"), "true")

    @task("see the catalog's health in numbers")
    def test_overview(self) -> None:
        """
        The overview shows only what the token may read, and names a missing permission. Maintenance is counted apart
        from failures, and a service name with HTML is shown as text.
        """
        self.register("web", "critical")
        self.register("<b>db", "warning")
        self.register("api")
        self.api("PUT", "/v1/agent/service/register", {"Name": "mail"})
        self.api("PUT", "/v1/agent/service/maintenance/mail?enable=true&reason=moving")
        self.open("")
        self.sees("Without a login you lack the permission operator:read", "Log in to see the state of dc1")
        self.assertNotIn("healthy", self.text())

        self.log_in(self.token('service "web" { policy = "read" } node_prefix "" { policy = "read" }'))
        self.sees("Your token lacks the permission operator:read", "1 failing service", "that your token may read")
        self.assertNotIn("<b>db", self.text())
        self.click("Servers")
        self.sees("Your token may not read this")
        self.assertRefuses("Download a snapshot…", "acl:write")

        self.click("Log out")
        self.click("Overview")
        self.log_in()
        self.sees(
            "2 failing services", "<b>db", "3 of 5 available", "1 failing, 1 in maintenance, 1 degraded", "moving"
        )
        self.sees("A server failure would cause an outage", "Not configured", "3 of 5 passing")
        self.click("Key/Value")
        self.comes(lambda: self.marks().get("Services"), "critical, 3 problems")
        self.register("web")
        self.click("Overview")
        self.comes(lambda: self.marks().get("Services"), "warning, 2 problems")

        self.run_first(refusing("/health/failing", 404))  # the servers run Consul
        self.api("PUT", "/v1/catalog/register", {"Node": "n2", "Address": "10.0.0.2", "Check": DISK})
        self.open("")
        self.sees("1 failing service, 1 failing node", "check of <b>db", "4 of 5 available", "3 of 4 healthy", "moving")

    @long_search
    def test_jobs(self) -> None:
        """
        The overview does not show a job that is being retried as healthy. Without a leader, it shows the last known
        state with no healthy marks.
        """
        self.run_first(CHANGE_DIAGNOSIS)
        self.open("")
        self.browser.execute_script(WITH_JOBS)
        self.log_in()
        self.sees("dc1 works, but not all its jobs", "west peering_updates", "Written and verified")
        self.comes(lambda: self.browser.execute_script(GREEN_PARTS), 4)
        self.browser.execute_script(WITHOUT_LEADER)
        self.sees("last known", "/backups", "was connected", "The last one known")
        self.assertEqual(self.browser.execute_script(GREEN_PARTS), 0)

    def test_servers(self) -> None:
        """The servers are listed, a snapshot is downloaded, and the agent's requests are counted."""
        downloads = self.directory / "downloads"
        self.open("dc1/overview/server-status")
        self.browser.execute_cdp_cmd("Page.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(downloads)})
        self.log_in()
        self.sees("1 of 1 healthy", "leader", "txconsul ")
        self.click("Download a snapshot…")
        self.click("Download")
        (path,) = until(lambda: list(downloads.glob("consul-dc1-*.snap")), self.text)
        with tarfile.open(path) as archive:
            self.assertIn("state.bin", archive.getnames())

        self.click("Requests")
        self.sees("GET /v1/", "By client")  # the page's own
        self.click("Pause")
        self.named("Resume")

    @long_search
    def test_zones(self) -> None:
        """With redundancy zones, each server is listed with its zone, as text."""
        self.run_first(CHANGE_DIAGNOSIS)
        self.open("dc1/overview/server-status")
        self.browser.execute_script(
            "window.change = ({Summary}) => Object.assign(Summary.Servers[0], {Zone: '<b>west', Role: 'standby'})"
        )
        self.log_in()
        self.sees("<b>west", "standby")

    def test_featureGates(self) -> None:
        """Only the gates that are set are listed, and one that is enabled without effect is a finding."""
        self.api("PUT", "/v1/operator/feature/localized-dns", {"Enabled": True})
        self.open("dc1/overview/server-status")
        self.log_in()
        self.sees("Feature gates", "The feature gate localized-dns has no effect")
        self.assertNotIn("consul-ai", self.text())

    @long_search
    def test_dialsOut(self) -> None:
        """The lists of datacenters, servers and members of the WAN mark those that dial out."""
        self.run_first(DIALING_OUT)
        self.open("dc1/datacenters")
        self.log_in()
        self.sees("dc1 primary dials out")
        self.click("Servers")
        self.sees("one dials out")
        self.open("dc1/members/wan")
        self.sees("one.dc1 dials out")

    @long_search
    def test_members(self) -> None:
        """A client agent shows both pools. A failed member is forced to leave, but only with the permission."""
        host = self.own_address()[0]
        third = {"node_name": "three", "data_dir": str(self.directory / "three"), "bind_addr": host}
        path = self.directory / "three.json"
        path.write_text(json.dumps({**third, **PATIENT_GOSSIP, "client_addr": host, "retry_join": [self.bind_host]}))
        process = self.run_agent("-config-file", str(path))
        self.open("dc1/members")
        self.log_in(self.token('node_prefix "" { policy = "read" }'))
        self.sees("3 alive", "3 agents with txconsul ", "as Consul 1.21")
        process.kill()
        self.click("WAN")
        self.sees("one.dc1")
        self.click("LAN")
        self.assertRefuses("Force leave…", "operator:write")

        self.click("Log out")
        self.log_in()
        self.choose("Status", "failed")
        self.fill("Name, address or version", "three")
        self.click("Force leave…")
        self.click("Force it to leave")
        self.sees("No member matches", "1 left")
        self.comes(lambda: self.api("GET", "/v1/health/node/three"), [])
