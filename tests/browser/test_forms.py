"""What was typed into a form stays, whatever happens to the user's token or to the edited object."""

import json
from typing import Any

from tests.browser.browser import MANAGER, BrowserTestCase

#: Another window logs in with this token. Unlike the dialog, it takes no time.
USE_TOKEN = """
const newValue = JSON.stringify(arguments[0]);
localStorage.setItem("consul:token", newValue);
dispatchEvent(new StorageEvent("storage", {key: "consul:token", newValue}));
"""
#: Show another page without loading the UI again.
GO = "history.pushState(null, '', `/ui/dc1/${arguments[0]}`); dispatchEvent(new PopStateEvent('popstate'))"
BANNER = "return document.querySelector('.banner')?.dataset.cause"
MANAGES = {"Policies": [{"Name": "global-management"}]}
OWN_TOKEN = "Make sure that you have another such token."


class FormTests(BrowserTestCase):
    """With access control, where nothing is allowed without a token."""

    more = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}}

    def setUp(self) -> None:
        """Log in."""
        super().setUp()
        self.open("dc1/settings")
        self.log_in()

    def create(self, what: str, **fields: Any) -> Any:
        """A new object of access control."""
        return self.api("PUT", f"/v1/acl/{what}", fields)

    def go(self, path: str) -> None:
        """Show a page, once the last one is gone."""
        self.browser.execute_script(GO, "nothing")
        self.sees("There is no such page")
        self.browser.execute_script(GO, path)

    def has_text(self, field: str, text: str) -> None:
        """Wait until a field has this text."""
        self.until(lambda _: self.named(field).get_attribute("value") == text, repr(text))

    def confirm(self) -> None:
        """Agree to the question of a dialog."""
        self.click_at("dialog .actions button:last-child")

    def test_deletedToken(self) -> None:
        """Each form says that the user's token is gone and offers a login, and has its text before and after that."""
        self.api("PUT", "/v1/kv/old", b"stored")
        self.api("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "old"})
        self.api("PUT", "/v1/connect/intentions/exact?source=a&destination=b", {"Action": "allow"})
        policy, role, token = self.create("policy", Name="old"), self.create("role", Name="old"), self.create("token")
        entry = 'Kind="service-defaults" Name="old" # %s'
        forms = [
            ("kv/create", {"Name": "new", "Value": "typed"}, "Create"),
            ("kv/old/edit", {"Value": "typed"}, "Save…"),
            ("acls/policies/create", {"Name": "new", "Rules": "# typed"}, "Save"),
            (f"acls/policies/{policy['ID']}", {"Rules": "# typed"}, "Save…"),
            ("acls/roles/create", {"Name": "new"}, "Save"),
            (f"acls/roles/{role['ID']}", {"Description": "typed"}, "Save…"),
            ("acls/tokens/create", {"Description": "typed"}, "Save"),
            (f"acls/tokens/{token['AccessorID']}", {"Description": "typed"}, "Save…"),
            ("acls/binding-rules/create?authmethod=a", {"Name": "typed"}, "Save"),
            ("intentions/create", {"Source": "c", "Destination": "d"}, "Save"),
            ("intentions/default:default:a:default:default:b", {"Description": "typed"}, "Save…"),
            ("config/create", {"Entry": entry % "PRIVATE KEY"}, "Save…"),
            ("config/service-defaults/old", {"Entry": entry % "typed"}, "Save…"),
        ]
        for path, fields, button in forms:
            own = self.create("token", **MANAGES)
            self.browser.execute_script(USE_TOKEN, own)
            self.go(path)
            for field, text in fields.items():
                self.fill(field, text)
            self.api("DELETE", f"/v1/acl/token/{own['AccessorID']}")
            self.browser.execute_script("arguments[0].click()", self.named(button))  # the banner may move it
            if button == "Save…" and not path.startswith("config"):
                self.confirm()
                if not path.startswith("intentions"):  # the others show the error in their dialog
                    self.until(lambda page: page.find_element("css selector", "dialog .problem"))
                    self.until(lambda page: page.find_element("css selector", "dialog .note button").text == "Log in")
                    self.press("ESCAPE")
            self.until(lambda page: page.execute_script(BANNER) == "token", f"the banner in {path}")
            self.assertNotIn("ACL not found", self.text())
            for field, text in fields.items():
                self.has_text(field, text)
            self.click_at(".banner button")
            self.named("Secret ID")
            self.browser.execute_cdp_cmd("Input.insertText", {"text": MANAGER})  # quicker than key by key
            self.press("ENTER")
            self.sees("Logged in as")
            self.assertNotIn("Your token", self.text())
            for field, text in fields.items():
                self.has_text(field, text)
        self.assertNotIn("PRIVATE KEY", self.browser.execute_script("return JSON.stringify(sessionStorage)"))

    def test_deletedObject(self) -> None:
        """The form of a deleted policy, role or token stays, also after a reload, and saving creates a new one."""
        grants = {"ServiceIdentities": [{"ServiceName": "web"}]}
        for what, kind, fields, more in (
            ("policy", "policies", {"Name": "old", "Rules": 'acl = "read"'}, {}),
            ("role", "roles", {"Name": "old", **grants}, {}),
            ("token", "tokens", grants, {"ExpirationTTL": "1h"}),
        ):
            old = self.create(what, **fields, **more)
            id = old.get("ID") or old["AccessorID"]
            self.go(f"acls/{kind}/{id}")
            self.fill("Description", "typed")
            self.api("DELETE", f"/v1/acl/{what}/{id}")
            if what == "token":  # which is only polled
                self.click("Save…")
                self.confirm()
            self.sees(f"This {what} was deleted")
            self.browser.refresh()
            self.has_text("Description", "typed")
            if more:
                self.assertNotIn(old["SecretID"], self.browser.execute_script("return JSON.stringify(sessionStorage)"))
                self.assertTrue(self.named("Expires after").get_property("required"))
                self.fill("Expires after", "1h")
            self.click("Save")
            self.sees("Saved")
            (new,) = [one for one in self.api("GET", f"/v1/acl/{kind}") if one["Description"] == "typed"]
            new = self.api("GET", f"/v1/acl/{what}/{new.get('ID') or new['AccessorID']}")
            self.assertEqual({name: new[name] for name in fields}, fields)
        self.assertNotEqual(new["SecretID"], old["SecretID"])

    def test_ownManagement(self) -> None:
        """A change of a token, role or policy is warned of only if the user's own token can then no longer manage."""
        policy = self.create("policy", Name="admin", Rules='acl = "write"')
        role = self.create("role", Name="admins", Policies=[{"Name": "admin"}])
        direct, by_role = self.create("token", **MANAGES), self.create("token", Roles=[{"Name": "admins"}])

        def warns(button: str) -> bool:
            self.click(button)
            text = self.until(lambda page: page.find_element("css selector", "dialog[open]").text)
            self.press("ESCAPE")
            return OWN_TOKEN in text

        self.browser.execute_script(USE_TOKEN, direct)
        self.go(f"acls/tokens/{direct['AccessorID']}")
        self.fill("Description", "mine")
        self.assertFalse(warns("Save…"))
        self.click("Remove global-management")
        self.assertTrue(warns("Save…"))
        self.go(f"acls/roles/{role['ID']}")
        self.click("Remove admin")
        self.assertFalse(warns("Save…"))
        self.browser.execute_script(USE_TOKEN, by_role)
        self.go(f"acls/roles/{role['ID']}")
        self.assertTrue(warns("Save…"))
        self.go(f"acls/policies/{policy['ID']}")
        self.fill("Rules", 'acl = "write" mesh = "read"')
        self.assertFalse(warns("Save…"))
        self.fill("Rules", 'acl = "read"')
        self.assertTrue(warns("Save…"))
        self.assertTrue(warns("Delete"))

    def test_misspelledPolicy(self) -> None:
        """A wrong permission is shown with its line and the valid words, while it is typed and when it is saved."""
        self.go("acls/policies/create")
        self.fill("Name", "new")
        for rules, words in (
            ('\nacl = "all"', 'Line 2: "all" is not valid as the policy of acl. Use "read", "write" or "deny".'),
            ('\nnode "a" {\npolcy = "read" }', 'Line 2: node "a" has no policy.'),
            ('service "a" { policy = "read"\nintentions = "no" }', 'Line 2: "no" is not valid as the intentions of'),
            (
                '# key "a" "raed"\nkey_prefix "a" { policy = "read" }\nkey "a" {\npolicy = "raed" }',
                'Line 4: "raed" is not valid as the policy of key "a". Use "read", "list", "write" or "deny".',
            ),
        ):
            self.fill("Rules", rules)
            self.sees(words)
        self.click("Save")
        self.until(lambda _: self.text().count(words) == 2, "the error of saving")
        self.assertNotIn("&acl", self.text())

    def test_unusualIntentions(self) -> None:
        """An intention with metadata can be saved in its entry's editor, and one with a slash can be deleted."""
        intention = {"SourceName": "web", "DestinationName": "db", "Action": "allow", "Meta": {"team": "shop"}}
        self.api("POST", "/v1/connect/intentions", intention)
        self.go("intentions")
        self.click("web")
        self.click("its config entry")
        entry = json.loads(self.named("Entry").get_attribute("value") or "")
        entry["Sources"].append({"Name": "a/b", "Action": "deny"})
        self.fill("Entry", json.dumps(entry))
        self.click("Save…")
        self.sees("They lose their IDs")
        self.confirm()
        self.sees("The entry is saved.")
        self.click("Intentions")
        self.click("a/b")
        self.click("Delete")
        self.confirm()
        self.sees("The intention is deleted.")
        (left,) = self.api("GET", "/v1/connect/intentions")
        self.assertEqual({name: left[name] for name in intention}, intention)

    def test_namesOfKeys(self) -> None:
        """No value gets the name of a folder, and a folder can be renamed to the one above it."""
        for key in ("m/b/x", "m/b/b/y"):
            self.api("PUT", f"/v1/kv/{key}", b"value")
        self.go("kv/create")
        self.fill("Value", "typed")
        self.fill("Name", "a/")
        self.sees("A folder has no value.")
        self.assertFalse(self.named("Create").is_enabled())
        self.go("kv/m/b/x/edit")
        self.click("Rename…")
        self.fill("New name of the key", "a/")
        self.sees("A name that ends with a slash is a folder.")
        self.assertFalse(self.named("Rename").is_enabled())
        self.go("kv/m/b/")
        self.click("Rename…")
        self.fill("New name of the folder", "m/")
        self.click("Rename")
        self.sees("Renamed to m/")
        self.assertEqual(self.api("GET", "/v1/kv/?keys"), ["m/b/y", "m/x"])
