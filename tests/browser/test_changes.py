"""The page History, and the authors of a key's versions, in a browser."""

from tests.browser.meshes import MeshBrowserTestCase
from tests.browser.scripts import refusing, responding

ROUTE = "/v1/txconsul/history"
LONG_AGO = "2020-01-01T00:00:00Z"
NAMES = "return [...document.querySelectorAll('.object-change strong')].map((name) => name.innerText)"


def row(index, action, kind, name, **more):
    author = {"Type": "unknown", "AccessorID": "", "Name": "", "AuthMethod": ""}
    return {
        "Index": index,
        "Time": LONG_AGO,
        "Author": author,
        "Action": action,
        "Kind": kind,
        "ID": name,
        "Name": name,
        **more,
    }


class ChangeTests(MeshBrowserTestCase):
    more = {**MeshBrowserTestCase.more, "kv_events": {"enabled": True}}

    def deploy(self, path, body):
        """Write with a new token that is described as C{deploy}, and return its accessor ID."""
        token = self.api("PUT", "/v1/acl/token", {"Description": "deploy", "Policies": [{"Name": "global-management"}]})
        self.assertEqual(self.ask("PUT", path, body, headers={"X-Consul-Token": token["SecretID"]}).status, 200)
        return token["AccessorID"]

    def lists(self, *names):
        self.comes(lambda: self.browser.execute_script(NAMES), [*names])

    def test_objects(self):
        """Objects and tokens link to their rows, which have differences and a command. Filters are in the address."""
        self.write("service-intentions", "db", Sources=[{"Name": "web", "Action": "deny"}])
        accessor = self.deploy("/v1/connect/intentions/exact?source=web&destination=db", '{"Action": "allow"}')
        index = self.entry("service-intentions", "db")["ModifyIndex"]
        self.open("dc1/intentions/default:default:web:default:default:db")
        self.click("Its history")
        self.lists("db", "db")
        self.says(f"deploy ({accessor[:8]})", "1 line added, 1 removed", '"Action": "deny"', f"txconsul undo {index}")
        self.resize(390)
        self.is_accessible()
        self.resize(1280)

        self.open(f"dc1/acls/tokens/{accessor}")
        self.click("What it has changed")
        self.lists("db")
        self.choose("Kind", "policy")
        self.choose("Time", "Last hour")
        self.sees("No changes")
        self.assertTrue(self.browser.current_url.endswith(f"history?by={accessor}&kind=policy&since=1h"))
        self.open("dc1/history?since=2999-01-01T00:00:00Z")
        self.sees("No changes")

        self.become_reader()
        self.open("dc1/history?kind=service-intentions&name=db")
        self.says("a token that you may not read", "Only a token that may write this object gets its differences.")
        self.open("dc1/history")
        self.says("Changes that your token may not read are left out.")

    def test_secretAsAuthor(self):
        """A secret in the search for an author gets a hint, and stays out of the address."""
        secret = self.api("PUT", "/v1/acl/token", {})["SecretID"]
        self.open("dc1/history")
        self.fill("Accessor ID of the author", secret)
        self.says("No changes", "not its secret")
        self.assertEndsWith(self.browser.current_url, f"history?by={secret[:8]}")

    def test_accessorAsAuthor(self):
        """A whole accessor ID in the search finds the token's changes, without that hint."""
        accessor = self.deploy("/v1/config", '{"Kind": "service-defaults", "Name": "db"}')
        self.open("dc1/history")
        self.fill("Accessor ID of the author", accessor)
        self.lists("db")
        self.assertNotIn("not its secret", self.text())

    def test_keys(self):
        """A key's versions have their authors. A time that an earlier release has kept is called an estimate."""
        self.api("PUT", "/v1/kv/a/b%20c", b"old")
        accessor = self.deploy("/v1/kv/a/b%20c?flags=7", "new")
        self.open("dc1/kv/a/b c/edit?tab=history")
        self.says(f"deploy ({accessor[:8]})", "Initial Management Token (")
        self.assertNotIn("estimated", self.text())
        self.click("Show it on the page History")
        self.says("old", "new", "Flags: 0 → 7", "txconsul undo")
        self.fill("Key, or folder with a final /", "a/")
        self.lists("a/b c", "a/b c")

        change = {"Index": 5, "Key": "a/b c", "Type": "put", "Time": LONG_AGO}
        self.run_first(responding("/kv/history", {"Enabled": True, "Changes": [change], "Since": LONG_AGO}))
        self.open("dc1/kv/a/b c/edit?tab=history")
        self.says("years ago (estimated)")

    def test_incomplete(self):
        """The page says what it lacks: older rows, a gap, a dropped content, or the whole history."""
        for number in range(100):
            self.write("service-defaults", f"s{number}")
        self.open("dc1/history")
        self.says("The server has more.")
        self.click("Look further back")
        self.says("The server keeps no older change that matches.")

        rows = [
            row(9, "update", "policy", "<b>web", Omitted="expired"),
            row(8, "restore", "cluster", "snapshot of index 3"),
            row(7, "gap", "policy", "the history was full"),
        ]
        self.run_first(responding(ROUTE, {"Changes": rows, "Next": 0, "Filtered": False}))
        self.open("dc1/history?kind=policy&name=web")
        self.says("<b>web policy author not known", "can no longer be undone", "Restored the snapshot of index 3")
        self.says("Changes of the kind policy up to here may be missing: the history was full.")
        self.assertNotIn("txconsul undo", self.text())

        self.run_first(refusing(ROUTE, 404))
        self.open("dc1/history")
        self.says("A server runs Consul or an earlier txconsul")
