"""What the UI says about its actions and about lost services, while a real cluster loses its servers."""

import re

from tests.browser.browser import MANAGER, WindowTestCase
from tests.browser.outages import call
from tests.real.cluster import HTTP_PORT, Cluster
from tests.real.process import fetch, until

SETTINGS = {
    "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER, "agent": MANAGER}},
    "ui_config": {"enabled": True},
    "performance": {"raft_multiplier": 3, "rpc_hold_timeout": "500ms"},
    "autopilot": {"server_stabilization_time": "1s"},
}
NOTE = """
const note = document.querySelector(".notes .note");
return note && [note.classList[1], note.querySelector("span").innerText];
"""
LINKS = "return [...document.querySelectorAll('main a')].map((one) => one.pathname)"
ACCESSOR = "8a4ad1b2-0000-4000-8000-000000000002"
SAVED = ["warning", "The agent has saved the change. Discovery changes once there is a leader."]
#: The next transfer of leadership fails, as one to a slow server does.
FAIL_TRANSFER = """
const real = fetch;
window.fetch = async (path, request) => {
  if (!path.includes("/transfer-leader")) return real(path, request);
  window.successor = new URLSearchParams(path.split("?")[1]).get("id");
  return new Response(`server ${successor} did not take over leadership in time`, {status: 500});
};
"""
#: The actions that need the leader at once: the page, the button, and the button of its question, if any.
REFUSED = (
    ("nodes/external", "Start maintenance…", "Start the maintenance"),
    ("nodes/external", "Deregister", "Deregister the node"),
    ("nodes/client1/lock-sessions", "End", "End the session"),
    ("services/db/instances/external/db", "Start maintenance…", "Start the maintenance"),
    ("services/db/instances/external/db", "Deregister", "Deregister the instance"),
    ("kv/colour/edit", "Delete", "Delete"),
    ("config/service-defaults/db", "Delete", ""),
    ("intentions/default:default:web:default:default:db", "Delete", "Delete"),
    (f"acls/tokens/{ACCESSOR}", "Delete", "Delete"),
    (f"acls/tokens/{ACCESSOR}", "Clone", "Clone"),
)


class ConfirmationTests(WindowTestCase):
    """One cluster for all steps, because it takes long to start. The page is served by C{client1}."""

    def setUp(self) -> None:
        """Start three servers and two client agents, and log in."""
        super().setUp()
        self.cluster = Cluster(self.directory, servers=3, clients=2, **SETTINGS)
        self.addCleanup(self.cluster.stop)
        self.cluster.start()
        self.viewer, self.other = self.cluster.agents[3:]
        self.site = f"http://{self.viewer.host}:{HTTP_PORT}"
        self.comes(lambda: len(self.get("catalog/nodes")), 5)
        for name, id in (("web", "web"), ("web", "web-2"), ("mail", "mail")):
            call(self.viewer, "PUT", "/v1/agent/service/register", {"Name": name, "ID": id})
        for path, value in {
            "catalog/register": {"Node": "external", "Address": "10.0.0.1", "Service": {"Service": "db"}},
            "session/create": {"Name": "job", "NodeChecks": []},
            "kv/colour": "blue",
            "connect/intentions/exact?source=web&destination=db": {"Action": "allow"},
            "acl/token": {"AccessorID": ACCESSOR},
            "config": {"Kind": "service-defaults", "Name": "db"},
        }.items():
            call(self.viewer, "PUT", f"/v1/{path}", value)
        self.open("")
        self.log_in()

    def get(self, path: str):
        """The decoded response of the agent that serves the page."""
        return call(self.viewer, "GET", f"/v1/{path}")

    def activate(self, name: str) -> None:
        """Press a button with the keyboard. A click could miss it, since banners move the page."""
        self.use(name, lambda button: button.send_keys("\n"))

    def confirm(self, verb: str) -> list[str]:
        """Agree to the open question, and return the kind and the text of the note that follows."""
        if verb == "Start the maintenance":
            self.fill("Reason", "New disks")
        if verb:
            path = f"//dialog[@open]//button[normalize-space()='{verb}']"
            self.until(lambda page: page.find_element("xpath", path), verb).click()
        note = self.until(lambda page: page.execute_script(NOTE), "a note")
        self.activate("Close")
        return note

    def act(self, page: str, button: str, verb: str) -> list[str]:
        """Do an action of a page without a leader, and return its note."""
        self.open(f"dc1/{page}")
        self.sees("dc1 has no leader")  # a question is asked again if the page notices that while it is open
        self.activate(button)
        return self.confirm(verb)

    def test_outage(self) -> None:
        """A dead server's services are named. Without a leader, no action is confirmed that has not taken effect."""
        self.late_transfer()
        self.open("")
        leader = self.cluster.wait_for_leader()
        first, second = [server for server in self.cluster.servers if server is not leader]
        call(first, "PUT", "/v1/agent/service/register", {"Name": "billing", "Check": {"TTL": "1h"}})
        call(first, "PUT", "/v1/agent/check/pass/service:billing")
        self.sees("5 of 5 available", "A check of billing became passing", "Survives the failure of 1 server")
        first.kill()
        self.other.kill()
        self.lost_service(first.name)
        self.returned_agent()
        self.other.kill()
        until(lambda: self.get("health/node/client2")[0]["Status"] == "critical", lambda: "client2 does not fail")
        second.kill()
        self.sees("dc1 has no leader")
        self.sees("No change can take effect now.")
        self.gone_agents()
        self.saved_changes()
        self.last_without_leader()
        self.killed_server(second.name)
        for action in REFUSED:
            self.assertEqual(self.act(*action)[0], "critical", action)
        self.forced_agents(second.name)
        second.start()
        self.saved_changes_take_effect()

    def late_transfer(self) -> None:
        """A failed transfer of leadership names the server, and its note changes when that server takes over."""
        self.open("dc1/overview/server-status")
        self.sees("Survives the failure of 1 server")
        self.browser.execute_script(FAIL_TRANSFER)
        self.activate("Make leader…")
        self.activate("Transfer")
        id = self.until(lambda page: page.execute_script("return window.successor"))

        def successor():
            return next(one for one in self.get("operator/raft/configuration")["Servers"] if one["ID"] == id)

        name = successor()["Node"]
        self.sees(f"{name} has not become the leader: server {name} did not take over")
        transferred = ["passing", f"Leadership was transferred to {name}."]

        def is_confirmed() -> bool:
            if not successor()["Leader"]:  # on a busy machine, Raft may give a transfer up
                path = f"/v1/operator/raft/transfer-leader?id={id}"
                fetch(self.viewer.host, HTTP_PORT, "POST", path, headers={"X-Consul-Token": MANAGER})
            return self.browser.execute_script(NOTE) == transferred

        until(is_confirmed, self.text)

    def gone_agents(self) -> None:
        """The overview counts the killed server as failed, although no leader updates its check."""
        self.open("")
        self.until(lambda _: re.search(r"Nodes\s+3\s+of 5 healthy", self.text()), "the number of healthy nodes")

    def last_without_leader(self) -> None:
        """The warning about the last instance counts the maintenance of the other, which only the agent has saved."""
        self.open("dc1/services/web/instances/client1/web-2")
        self.activate("Start maintenance…")
        self.sees("No other instance of web gets requests.")

    def killed_server(self, server: str) -> None:
        """The page of a killed server does not call it alive, although no leader updates its check."""
        self.open(f"dc1/nodes/{server}")
        self.until(lambda _: re.search(r"Agent\s+does not respond", self.text()), "the state of its agent")

    def lost_service(self, server: str) -> None:
        """The overview names the service that went with a removed server, and links to neither."""
        self.sees(f"Its last instance was on {server}", "4 of 5 available", "1 service removed with its node")
        self.sees("1 failed server removed")
        missing = ("/ui/dc1/services/billing", f"/ui/dc1/nodes/{server}")
        self.comes(lambda: [link for link in self.browser.execute_script(LINKS) if link.startswith(missing)], [])

    def returned_agent(self) -> None:
        """An agent that returns while the question is open is not said to have left."""
        self.open("dc1/members?filter=client2")
        self.activate("Force leave…")
        self.other.start()
        self.comes(lambda: [one["Status"] for one in self.get("agent/members") if one["Name"] == "client2"], [1])
        self.assertEqual(self.confirm("Force it to leave")[1], "Nothing was changed: the agent on client2 is running.")
        self.comes(lambda: self.get("health/node/client2")[0]["Status"], "passing")

    def saved_changes(self) -> None:
        """The page shows what only its agent has saved, also after a reload, and undoes a maintenance."""
        web = "services/web/instances/client1/web"
        for page, name in (("nodes/client1", "node client1"), (web, "web")):
            self.assertEqual(self.act(page, "Start maintenance…", "Start the maintenance"), SAVED)
            self.browser.refresh()
            self.sees(f"The agent has saved the start of the maintenance of {name}", "New disks")
            self.activate("End maintenance")
            self.confirm("End the maintenance")
            self.named("Start maintenance…")
            self.assertEqual(self.get("agent/checks"), {})
        self.assertEqual(self.act(web, "Start maintenance…", "Start the maintenance"), SAVED)
        self.assertEqual(
            self.act("services/mail/instances/client1/mail", "Deregister", "Deregister the instance"), SAVED
        )
        for page in ("services/mail/instances/client1/mail", "services/mail/instances", "nodes/client1"):
            self.open(f"dc1/{page}")
            self.sees("mail is not registered at its agent", "txconsul services register")

    def forced_agents(self, server: str) -> None:
        """A server cannot be forced to leave, and gossip alone removes no node."""
        self.open(f"dc1/members?filter={server}")
        self.is_disabled("Force leave…", "Without a leader, no server can be removed.")
        self.assertIn(
            "stay registered until there is a leader", self.act("nodes/client2", "Force leave…", "Force it to leave")[1]
        )

    def saved_changes_take_effect(self) -> None:
        """With a leader, the catalog gets what the agent has saved."""
        self.open("dc1/nodes/client1/service-instances")
        self.sees("In maintenance")
        self.until(lambda _: "Discovery changes" not in self.text() and "mail" not in self.text())
