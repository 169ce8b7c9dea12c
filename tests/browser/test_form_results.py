"""A form does what it says, and its notes and questions are true."""

from tests.browser.browser import MANAGER, BrowserTestCase
from tests.browser.scripts import BEFORE_DELETION, GO

NOTES = "return document.querySelector('.notes').innerText"
JWT = {"Providers": [{"Name": "okta"}]}


class FormResultTests(BrowserTestCase):
    """With access control. One cluster for all steps, because it takes long to start."""

    more = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}}

    def setUp(self):
        super().setUp()
        self.open("dc1/settings")
        self.log_in()

    def confirm(self):
        """Agree to the question of a dialog."""
        self.click_at("dialog .actions button:last-child")

    def notes(self):
        return self.browser.execute_script(NOTES)

    def test_forms(self):
        """Forms keep what they promise to keep, ask before they lose something, and give only advice that works."""
        self.deleted_intention()
        self.deleted_legacy_intention()
        self.intention_beside_others()
        self.names_of_new_keys()
        self.interrupted_rename()
        self.refused_rename()
        self.unclosed_policy()
        self.misspelled_policy()
        self.confirmation_with_keyboard()
        self.error_on_next_page()
        self.logout()

    def write_intentions(self, destination, source, **fields):
        keys = {"Remote": {"URI": "https://okta.invalid/keys"}}
        for entry in (
            {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}},
            {"Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": keys},
            {"Kind": "service-intentions", "Name": destination, "Sources": [{"Name": source, "Action": "allow"}]}
            | fields,
        ):
            self.api("PUT", "/v1/config", entry)

    def edit_while_deleted(self, destination, other_source=""):
        """Edit the intention from C{web}, which is deleted or replaced meanwhile. Reload, and save the changes."""
        self.open(f"dc1/intentions/default:default:web:default:default:{destination}")
        self.fill("Description", "mine")
        if other_source:
            self.write_intentions(destination, other_source)
        else:
            self.api("DELETE", f"/v1/config/service-intentions/{destination}")
        self.sees("Somebody has deleted this intention")
        self.browser.refresh()
        self.click("Keep my changes")
        self.click("Save")

    def saved_intention(self, destination):
        self.sees("The intention is saved.")
        return self.api("GET", f"/v1/connect/intentions/exact?source=web&destination={destination}")

    def deleted_intention(self):
        """An intention that is created again has its JWT requirement and its metadata."""
        self.write_intentions("db", "web", JWT=JWT, Meta={"team": "shop"})
        self.edit_while_deleted("db")
        saved = self.saved_intention("db")
        self.assertEqual((saved["Description"], saved.get("JWT"), saved.get("Meta")), ("mine", JWT, {"team": "shop"}))

    def deleted_legacy_intention(self):
        """A legacy intention that is created again has its metadata, and an ID for its tools."""
        intention = {"SourceName": "web", "DestinationName": "mail", "Action": "allow", "Meta": {"team": "shop"}}
        self.api("POST", "/v1/connect/intentions", intention)
        self.edit_while_deleted("mail")
        saved = self.saved_intention("mail")
        self.assertEqual((saved.get("Meta"), bool(saved.get("ID"))), ({"team": "shop"}, True))

    def intention_beside_others(self):
        """If the destination's other intentions have no JWT requirement by now, the form asks."""
        self.write_intentions("cart", "web", JWT=JWT)
        self.edit_while_deleted("cart", other_source="api")
        self.sees("Save it without its former JWT requirement?")
        self.confirm()
        self.assertNotIn("JWT", self.saved_intention("cart"))

    def names_of_new_keys(self):
        """No key gets a name that commands cannot read."""
        self.open("dc1/kv/create")
        for name, problem in (("/app/db/host", "cannot begin with a slash"), ("..", "can be . or ..")):
            self.fill("Name", name)
            self.sees(problem)
            self.assertFalse(self.named("Create").is_enabled())
        self.fill("Name", "app/..hidden")
        self.click("Create")
        self.sees("Created app/..hidden")

    def rename(self, folder, to, deletion):
        """Rename a folder, with a fault at the deletion of the old keys, and return the note."""
        self.open(f"dc1/kv/{folder}")
        self.browser.execute_script(BEFORE_DELETION % deletion)
        self.click("Rename…")
        self.fill("New name of the folder", to)
        self.click("Rename")
        self.sees("No key is lost")
        return self.notes()

    def interrupted_rename(self):
        """A rename is not to be repeated if some copies are in the old folder."""
        for key in ("i/b/x", "i/b/b/y"):
            self.api("PUT", f"/v1/kv/{key}", b"value")
        note = self.rename("i/b/", "i/", "throw new TypeError('no network')")
        self.assertIn("Do not repeat it: some copies belong in i/b/ itself", note)
        self.assertNotIn("before you repeat it", note)

    def refused_rename(self):
        """A rename is not to be repeated after a refusal."""
        self.api("PUT", "/v1/kv/j/x", b"value")
        note = self.rename("j/", "k/", "return new Response('Permission denied', {status: 403})")
        self.assertNotIn("again", note)

    def save_policy(self, rules):
        self.open("dc1/acls/policies/create")
        self.fill("Name", "new")
        self.fill("Rules", rules)
        self.click("Save")

    def unclosed_policy(self):
        """A syntax error that ends with EOF is not taken for a lost connection."""
        self.save_policy('key "a" { policy = "read"')
        note = self.until(lambda _: self.notes(), "a note")
        self.assertIn("EOF", note)
        self.assertNotIn("may or may not", note)

    def misspelled_policy(self):
        """A rule without an effect is saved only after a question, in a new policy and in a stored one."""
        self.save_policy('key_prefx "a" { policy = "read" }')
        self.sees("The rules may have a mistake")
        self.assertIsNone(self.api("GET", "/v1/acl/policy/name/new"))
        self.click("Save anyway")
        self.sees("Saved new")
        self.click("new")
        self.fill("Description", "mine")
        self.click("Save…")
        self.sees("The rules may have a mistake")
        self.confirm()
        self.sees("Saved new")

    def confirmation_with_keyboard(self):
        """A confirmation ends when the keyboard begins the opposite action."""
        self.register("web")
        self.open("dc1/nodes/n1")
        self.click("Start maintenance…")
        self.fill("Reason", "New disks\n")
        self.sees("The maintenance has started.")
        self.use("End maintenance", lambda button: button.send_keys("\n"))
        self.sees("End the maintenance of n1?")
        self.assertEqual(self.notes(), "")

    def error_on_next_page(self):
        """An error stays while the user types, and ends with its page, which the keyboard or Back may leave."""
        for leave in (
            lambda: self.named("Nodes").send_keys("\n"),
            lambda: self.browser.execute_script(GO, "dc1/nodes"),
        ):
            self.save_policy("acl = ")
            note = self.until(lambda _: self.notes(), "a note")
            self.fill("Description", "typed")
            self.assertEqual(self.notes(), note)
            leave()
            self.comes(self.notes, "")

    def logout(self):
        """Logging out asks before it discards unsaved text."""
        self.open("dc1/kv/create")
        self.fill("Value", "typed")
        self.click("Log out")
        self.sees("changes that are not saved")
        self.press("ESCAPE")
        self.assertEqual(self.named("Value").get_attribute("value"), "typed")
        self.click("Log out")
        self.click("Discard and log out")
        self.named("Log in")
        self.assertNotIn("typed", self.browser.execute_script("return JSON.stringify(sessionStorage)"))
