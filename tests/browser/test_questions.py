"""A question of the web UI names what a change would do, and holds at its confirmation."""

import socket

from tests.api.dns.asking import question
from tests.browser.shared_agents import VIEWER, SharedAgentsTestCase
from tests.waiting import DEADLINE_SECONDS
from txconsul.api.dns.message import decode
from txconsul.cli.commands.apply.record_format import RECORDS, RecordedVersion, digest_of, encode_record

MANAGED = "Managed by the set shop."


class QuestionTestCase(SharedAgentsTestCase):
    def question(self, page, button):
        """Press a button of a page, and return the text of its dialog."""
        self.open(f"dc1/{page}")
        return self.asks(button)

    def asks(self, button):
        self.click(button)
        return self.until(lambda page: page.find_element("css selector", "dialog[open]").text)

    def agree(self):
        self.click_at("dialog .actions button:last-child")


class DeletionTests(QuestionTestCase):
    def test_changedMeanwhile(self):
        """A policy, role or token that is changed while the question is open stays, until that version is deleted."""
        for what, page, key in ("policy", "policies", "ID"), ("role", "roles", "ID"), ("token", "tokens", "AccessorID"):
            stored = self.api("PUT", f"/v1/acl/{what}", {} if what == "token" else {"Name": "shop"})
            path = f"/v1/acl/{what}/{stored[key]}"
            self.question(f"acls/{page}/{stored[key]}", "Delete")
            self.api("PUT", path, {**stored, "Description": "newer"})
            self.agree()
            self.sees(f"Not deleted: the {what} was changed meanwhile.")
            self.assertEqual(self.api("GET", path)["Description"], "newer")
            self.until(lambda _: self.named("Description").get_property("value") == "newer")
            self.asks("Delete")
            self.agree()
            self.sees("Deleted")


class LastInstanceTests(QuestionTestCase):
    def in_dns(self, name):
        """The number of a service's instances that DNS serves."""
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asker:
            asker.settimeout(DEADLINE_SECONDS)
            asker.sendto(question(f"{name}.service.consul", "SRV"), (self.shown.agent.host, 8600))
            return len(decode(asker.recv(65535)).answer)

    def maintenance_of(self, name):
        return self.question(f"services/{name}/instances/{self.shown.agent.name}/{name}", "Start maintenance…")

    def test_sidecarIsDown(self):
        """The last instance that DNS serves gets a warning, although its sidecar is down."""
        self.service("db").set_health("critical")
        self.assertEventually(lambda: self.in_dns("db"), 1)
        self.assertIn("No other instance of db gets requests.", self.maintenance_of("db"))
        self.fill("Reason", "New disks")
        self.agree()
        self.assertEventually(lambda: self.in_dns("db"), 0)

    def test_overview(self):
        """The overview says that DNS still serves a service whose only sidecar is down."""
        self.service("db").set_health("critical")
        self.open("dc1/overview")
        self.sees("DNS still serves it")

    def test_lastInMesh(self):
        """The last instance in the mesh gets a warning, although DNS has another one."""
        self.service("db")
        self.shown.register({"Name": "db", "ID": "db-plain", "Port": 5432})
        self.assertEventually(lambda: self.in_dns("db"), 2)
        self.assertIn("No other instance of db gets requests through the mesh.", self.maintenance_of("db"))

    def test_blankReason(self):
        """Spaces alone are no reason for a maintenance."""
        self.service("db")
        self.maintenance_of("db")
        self.fill("Reason", "  ")
        self.assertTrue(self.named("Reason").get_property("validationMessage"))
        self.fill("Reason", " New disks")
        self.assertFalse(self.named("Reason").get_property("validationMessage"))


class ManagedTests(QuestionTestCase):
    """The set C{shop} has the key C{shop/colour} and the entry C{service-defaults db}, which do not exist."""

    def show(self, cluster):
        super().show(cluster)
        for folder, prefix, id in ("keys", "shop/", ("key", "shop/colour")), ("config", "", ("service-defaults", "db")):
            record = encode_record(prefix, {digest_of(id): RecordedVersion(1)})
            self.api("PUT", f"/v1/kv/{RECORDS}shop/{folder}", record)
        self.api("DELETE", "/v1/kv/shop/colour")

    def become_team(self, rules=""):
        """Create the key, and log in with a token that may write it."""
        self.api("PUT", "/v1/kv/shop/colour", "blue")
        self.use_token(self.shown.token(rules='key_prefix "shop/" { policy = "write" } ' + rules))

    def test_newKey(self):
        """Creating a set's deleted key again needs a confirmation, and its empty page names the set."""
        self.open("dc1/kv/shop/colour/edit")
        self.sees("There is no such key", MANAGED)
        self.open("dc1/kv/shop/create")
        self.fill("Name", "colour")
        self.assertIn(MANAGED, self.asks("Create"))
        self.agree()
        self.sees("Created shop/colour")

    def test_copy(self):
        """Copying a key to the name of a set's deleted key needs a confirmation."""
        self.api("PUT", "/v1/kv/draft", "red")
        self.question("kv/draft/edit", "Copy…")
        self.fill("Name of the copy", "shop/colour")
        self.agree()
        self.sees("Create shop/colour?", MANAGED)

    def test_newEntry(self):
        """The review of a new config entry names the set that had it."""
        self.open("dc1/config/create")
        self.fill("Entry", '{"Kind": "service-defaults", "Name": "db", "Protocol": "http"}')
        self.assertIn(MANAGED, self.asks("Save…"))

    def test_unreadableRecord(self):
        """The dialog names the missing rule if the token may not read the records."""
        self.become_team()
        self.assertIn("must be able to read txconsul/sets/", self.question("kv/shop/colour/edit", "Delete"))

    def test_ownRecord(self):
        """A token that may not list the records gets a warning, or the set's name if it may read that record."""
        self.show(self.new_cluster(server={"acl": {"enable_key_list_policy": True}}, client=VIEWER))
        self.become_team()
        self.open("dc1/kv/shop/colour/edit")
        self.fill("Value", "red")
        self.assertIn("Files may manage it", self.asks("Save…"))
        self.become_team(f'key_prefix "{RECORDS}shop/" {{ policy = "read" }}')
        self.open("dc1/kv/shop/colour/edit")
        self.sees(MANAGED)

    def test_changingKey(self):
        """The page of a key does not read the records again when the key changes."""
        self.api("PUT", "/v1/kv/shop/colour", "blue")
        self.open("dc1/kv/shop/colour/edit")
        self.sees(MANAGED)
        for value in ("red", "green"):
            self.api("PUT", "/v1/kv/shop/colour", value)
            self.until(lambda _, value=value: self.named("Value").get_property("value") == value)
        script = "return performance.getEntriesByType('resource').filter(({name}) => name.includes('sets%2F')).length"
        self.assertEqual(self.browser.execute_script(script), 1)
