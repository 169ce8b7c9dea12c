"""The page History, and the authors of a key's versions, in a browser."""

from tests.browser.meshes import MeshBrowserTestCase
from tests.browser.scripts import refusing, responding

ROUTE = "/v1/txconsul/history"
AUTHOR = "Author's name or accessor ID"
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


class ChangeTestCase(MeshBrowserTestCase):
    more = {**MeshBrowserTestCase.more, "kv_events": {"enabled": True}}

    def deploy(self, path, body):
        """Write with a new token that is described as C{deploy}, and return its accessor ID."""
        token = self.api("PUT", "/v1/acl/token", {"Description": "deploy", "Policies": [{"Name": "global-management"}]})
        self.assertEqual(self.ask("PUT", path, body, headers={"X-Consul-Token": token["SecretID"]}).status, 200)
        return token["AccessorID"]

    def lists(self, *names):
        self.comes(lambda: self.browser.execute_script(NAMES), [*names])

    def toggle(self, number):
        """Open or close a row, counted from 0."""
        self.until(
            lambda page: (
                (rows := page.find_elements("css selector", ".object-change"))[number:] and not rows[number].click()
            )
        )

    def open_rows(self):
        return self.browser.execute_script(NAMES.replace(".object-change", ".object-change[aria-expanded=true]"))


class ChangeTests(ChangeTestCase):
    def test_objects(self):
        """Objects and tokens link to their rows, which have differences and a command. Filters are in the address."""
        self.write("service-intentions", "db", Sources=[{"Name": "web", "Action": "deny"}])
        accessor = self.deploy("/v1/connect/intentions/exact?source=web&destination=db", '{"Action": "allow"}')
        index = self.entry("service-intentions", "db")["ModifyIndex"]
        self.open("dc1/intentions/default:default:web:default:default:db")
        self.click("Its history")
        self.lists("web → db", "web → db")
        self.says(f"deploy ({accessor[:8]})", "1 line added, 1 removed", '"Action": "deny"', f"txconsul undo {index}")
        self.resize(390)
        self.is_accessible()
        self.resize(1280)

        self.open(f"dc1/acls/tokens/{accessor}")
        self.click("What it has changed")
        self.lists("web → db")
        self.choose("Kind", "policy")
        self.choose("Time", "Last hour")
        self.sees("No changes")
        self.assertTrue(self.browser.current_url.endswith(f"history?by={accessor}&kind=policy&since=1h"))
        self.open("dc1/history?since=2999-01-01T00:00:00Z")
        self.sees("No changes")

        self.become_reader()
        self.open("dc1/history?kind=service-intentions&name=db")
        self.says("a token that you may not read", "Only a token that may write this object gets its differences")
        self.open("dc1/history")
        self.says("Changes that your token may not read are left out.")

    def test_secretAsAuthor(self):
        """A secret in the search for an author gets a hint, and stays out of the address."""
        secret = self.api("PUT", "/v1/acl/token", {})["SecretID"]
        self.open("dc1/history")
        self.fill(AUTHOR, secret)
        self.says("No changes", "not its secret")
        self.assertEndsWith(self.browser.current_url, f"history?by={secret[:8]}")

    def test_accessorAsAuthor(self):
        """A whole accessor ID in the search finds the token's changes, without that hint."""
        accessor = self.deploy("/v1/config", '{"Kind": "service-defaults", "Name": "db"}')
        self.open("dc1/history")
        self.fill(AUTHOR, accessor)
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
            row(6, "gap", "key", "a write had too many events", ID="a%20b/", Cause="large-write"),
        ]
        self.run_first(responding(ROUTE, {"Changes": rows, "Next": 0, "Filtered": False}))
        self.open("dc1/history?kind=policy&name=web")
        self.says("<b>web policy author not known", "can no longer be undone", "Restored the snapshot of index 3")
        self.says("Changes of the kind policy up to here may be missing: the history was full.")
        self.says("The changes of this write are missing, all of keys that begin with a b/: a write had too many")
        self.assertNotIn("txconsul undo", self.text())

        self.run_first(refusing(ROUTE, 404))
        self.open("dc1/history")
        self.says("A server runs Consul or an earlier txconsul")


class SourceTests(ChangeTestCase):
    def setUp(self):
        super().setUp()
        self.indexes = {}
        for source in "web", "cron":
            self.api("PUT", f"/v1/connect/intentions/exact?source={source}&destination=db", {"Action": "allow"})
            self.indexes[source] = self.entry("service-intentions", "db")["ModifyIndex"]

    def test_ownChange(self):
        """An intention's history opens its own newest change, and has the other sources' once the filter is empty."""
        self.open("dc1/intentions/default:default:web:default:default:db")
        self.click("Its history")
        self.lists("web → db")
        self.says("only this intention", f"txconsul undo {self.indexes['web']}")
        self.fill("Source", "")
        self.lists("cron → db", "web → db")

    def test_readerOfSource(self):
        """A token that may read only an intention's source gets its rows. For the whole entry, it gets a reason."""
        self.api("PUT", "/v1/acl/policy", {"Name": "web", "Rules": 'service "web" { policy = "read" }'})
        self.click("Log out")
        self.log_in(self.api("PUT", "/v1/acl/token", {"Policies": [{"Name": "web"}]})["SecretID"])
        self.open("dc1/intentions/default:default:web:default:default:db")
        self.click("Its history")
        self.lists("web → db")
        self.says("Only a token that may write this object")
        self.assertNotIn("txconsul undo", self.text())
        self.fill("Source", "")
        self.says("It needs intention:read for the destination db")

    def test_largeEntry(self):
        """A write of many intentions names some and counts all. A change of a large entry says what it leaves out."""
        self.write("service-intentions", "api", Sources=[{"Name": f"s{n:03}", "Action": "allow"} for n in range(120)])
        self.open("dc1/history?kind=intention&name=api")
        self.says("s000, s001, s002 and 117 more → api", "This write has changed 120 intentions")
        self.api("PUT", "/v1/connect/intentions/exact?source=s110&destination=api", {"Action": "deny"})
        self.fill("Source", "s110")
        self.says("s110 → api", "the intentions that have not changed are left out", "only this intention")


class FilterTests(ChangeTestCase):
    def test_onlyKeys(self):
        """A token's changes include those of keys, and the page says what is never recorded."""
        accessor = self.deploy("/v1/kv/shop/price", "1")
        self.open(f"dc1/acls/tokens/{accessor}")
        self.click("What it has changed")
        self.lists("shop/price")
        self.says("The history never has reads, logins, nodes, services")

    def test_authorsName(self):
        """An author is found by its name, also after the token's deletion. The name stays out of the address."""
        self.api("DELETE", f"/v1/acl/token/{self.deploy('/v1/kv/a', '1')}")
        self.open("dc1/history")
        self.fill(AUTHOR, "Initial Management")
        self.says("proxy-defaults")
        self.assertEqual(self.named(AUTHOR).get_property("value"), "Initial Management")
        self.fill(AUTHOR, "deploy")
        self.lists("a")
        self.assertEndsWith(self.browser.current_url, "/history")

    def test_shortID(self):
        """A token is found by the start of its accessor ID, as lists show it."""
        accessor = self.deploy("/v1/kv/a", "1")
        self.open("dc1/history?kind=token")
        self.fill("Name or ID", accessor[:8])
        self.lists("deploy")

    def test_otherKind(self):
        """A change of the kind drops the name and the source."""
        self.open("dc1/history?kind=service-intentions&name=db&source=web")
        self.choose("Kind", "Any kind but keys")
        self.choose("Kind", "proxy-defaults")
        self.lists("global")
        self.assertEndsWith(self.browser.current_url, "history?kind=proxy-defaults")

    def test_backToFilter(self):
        """Back returns to each former filter. What is typed into a field counts as one."""
        self.open("dc1/history?kind=policy")
        self.choose("Kind", "proxy-defaults")
        self.fill("Name or ID", "other")
        self.sees("No changes")
        self.browser.back()
        self.lists("global")
        self.browser.back()
        self.comes(lambda: self.named("Kind").get_property("value"), "policy")

    def test_backToRows(self):
        """Back returns to the rows after the first hundred, and to the open one."""
        for number in range(120):
            self.api("PUT", f"/v1/kv/k{number}", b"1")
        self.open("dc1/history?kind=key")
        self.click("Look further back")
        self.browser.execute_script("scrollTo(0, document.body.scrollHeight)")
        self.toggle(115)
        self.click("Its page")
        self.until(lambda page: "/kv/" in page.current_url)
        self.browser.back()
        self.comes(self.open_rows, ["k4"])


class UndoTests(ChangeTestCase):
    def refuses(self, query, reason, number=None):
        """The first row of an object, or another one, has a reason instead of a command."""
        self.open(f"dc1/history?{query}")
        if number is not None:
            self.toggle(0)
            self.toggle(number)
        self.says(reason)
        self.assertNotIn("txconsul undo", self.text())

    def test_severalKeys(self):
        """A key's row says how many keys its command takes back."""
        self.api("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": f"k{number}"}} for number in range(11)])
        self.open("dc1/history?kind=key&name=k3")
        self.says("This write has changed 11 keys. To take all of them back: txconsul undo")

    def test_expiry(self):
        """A change of a key's expiry alone is shown, and can be undone."""
        for path in "kv/a", "txconsul/kv/a?ttl=1h":
            self.api("PUT", f"/v1/{path}", b"1")
        self.open("dc1/history?kind=key&name=a")
        self.says("Expires: never → 2", "only this key. To take it back: txconsul undo")

    def test_final(self):
        """A change that can never be undone has the reason."""
        accessor = self.deploy("/v1/kv/a", "1")
        self.api("DELETE", f"/v1/acl/token/{accessor}")
        self.refuses(f"kind=token&name={accessor}", "the history keeps no token's secret")
        self.refuses("kind=policy&name=global-management", "the cluster has made this policy for itself")
        for password in "old", "new":
            self.write("service-defaults", "db", Meta={"password": password})
        self.refuses("kind=service-defaults&name=db", "it has replaced or removed a secret")
        session = self.api("PUT", "/v1/session/create", {})["ID"]
        self.api("PUT", f"/v1/kv/a?acquire={session}", b"2")
        self.refuses("kind=key&name=a", "the key was locked")

    def test_laterChanges(self):
        """A change has no command while later ones stand in the way, and has one again when they are taken back."""
        for value in b"1", b"2", b"3":
            self.api("PUT", "/v1/kv/a", value)
        self.refuses("kind=key&name=a", "the object has changed since", 1)
        self.api("PUT", "/v1/kv/a", b"2")
        self.browser.refresh()
        self.says("txconsul undo")
        self.refuses("kind=key&name=a&since=1h", "the object is already as it was before", 1)

    def test_inUse(self):
        """The creation of a policy that a token has is not offered to be undone."""
        self.become_reader('acl = "write"')
        self.refuses("kind=policy&name=reader", "the policy is in use")

    def test_permissions(self):
        """A token that may not write a key, or not read all keys of its write, gets no command."""
        self.api("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": key}} for key in ("a", "hidden")])
        self.api("PUT", "/v1/kv/b", b"1")
        self.become_reader('key "a" { policy = "write" } key "b" { policy = "read" }')
        self.refuses("kind=key&name=a", "your token may not read all that its write has changed")
        self.refuses("kind=key&name=b", 'Your token lacks the permission key:write for "b"')
