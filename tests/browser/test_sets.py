"""The web UI says which set of C{txconsul apply} manages an object."""

from hashlib import sha256

from tests import long_search
from tests.browser.meshes import MeshBrowserTestCase
from tests.cli.commands.apply.set_case import PUBLIC_KEY
from txconsul.cli.commands.apply.marks import META_KEY, make_mark, with_mark
from txconsul.cli.commands.apply.record_format import RECORDS, RecordedVersion, digest_of, encode_record

MANAGED = "Managed by the set shop."
STOPS = "The next run of txconsul apply will stop until the file"
DIGESTS = """
const [texts, done] = arguments;
import("/ui/sets/sha256.js").then(({sha256}) => done(texts.map((text) =>
  sha256(new TextEncoder().encode(text)).map((word) => word.toString(16).padStart(8, "0")).join(""))));
"""


class SetTests(MeshBrowserTestCase):
    def record(self, owner, folder, prefix, *objects):
        value = encode_record(prefix, dict.fromkeys(map(digest_of, objects), RecordedVersion(1)))
        self.api("PUT", f"/v1/kv/{RECORDS}{owner}/{folder}", value)

    def question(self, button):
        """Press a button, and return the text of its dialog."""
        self.click(button)
        return self.until(lambda page: page.find_element("css selector", "dialog[open]").text)

    def warns(self, button):
        """The dialog of a button says that the next run will stop. Cancel it."""
        self.click(button)
        self.until(lambda page: STOPS in page.find_element("css selector", "dialog[open]").text, STOPS)
        self.click_at("dialog .actions button:first-child")

    def confirm(self, until):
        self.click_at("dialog .actions button:last-child")
        self.sees(until)

    def test_keys(self):
        """A key is found in its set's record, whatever other records there are, and so are the folders above it."""
        for key in ("apps/shop/de/größe", "apps/shop/free/x"):
            self.api("PUT", f"/v1/kv/{key.replace('öß', '%C3%B6%C3%9F')}", b"1")
        others = [("key", f"apps/shop/{number}") for number in range(300)]
        self.record("shop", "keys", "apps/shop/", ("key", "apps/shop/de/größe"), *others)
        self.record("other", "keys", "other/", ("key", "other/x"))
        self.api("PUT", f"/v1/kv/{RECORDS}damaged/keys", b'{"Format": 1, "Count": 1, "Objects": "AAAA"}')
        self.open("dc1/kv/apps/shop/de/größe/edit")
        self.sees(MANAGED)
        self.is_accessible()
        self.warns("Delete")
        self.warns("Rename…")
        self.fill("Value", "2")
        self.warns("Save…")
        for folder, button in (("apps/", "Rename…"), ("apps/shop/de/", "Delete")):
            self.open(f"dc1/kv/{folder}")
            self.warns(button)
        for page in ("apps/shop/free/", "apps/shop/free/x/edit"):
            self.open(f"dc1/kv/{page}")
            self.assertNotIn("anaged by", self.question("Delete"))

        texts = ["x" * length for length in (0, 55, 56, 64, 200)]
        digests = [sha256(text.encode()).hexdigest() for text in texts]
        self.assertEqual(self.browser.execute_async_script(DIGESTS, texts), digests)

    @long_search
    def test_entries(self):
        """An edited entry keeps its mark, and a copy gets none. One that has lost its mark is found in the record."""
        meta = {META_KEY: make_mark("shop", "service-defaults", "Café", {})}
        self.write("service-defaults", "Café", Meta=meta)
        text = '{"Kind": "service-defaults", "Name": "%s", "Protocol": "http", "Meta": %s}'
        for name, typed_meta in (("Café", "{}"), ("copy", str(meta).replace("'", '"'))):
            self.open("dc1/config/service-defaults/Café")
            self.sees(MANAGED)
            editor = self.until(lambda page: page.find_element("css selector", "textarea"))
            self.assertNotIn(META_KEY, editor.get_property("value"))
            self.fill("Entry", text % (name, typed_meta))
            self.assertEqual(STOPS in self.question("Save…"), name == "Café")
            self.confirm("The entry is saved.")
        self.assertEqual(self.entry("service-defaults", "Caf%C3%A9")["Meta"], meta)
        self.assertNotIn("Meta", self.entry("service-defaults", "copy"))

        self.write("service-defaults", "copy", Meta=meta)
        self.open("dc1/config/service-defaults/copy")
        self.assertNotIn("Managed by", self.question("Delete"))
        self.record("shop", "config", "", ("service-defaults", "copy"))
        self.open("dc1/config/service-defaults/copy")
        self.warns("Delete")

    def test_intentions(self):
        """All intentions of a destination belong to its entry's set, also a new one."""
        meta = {META_KEY: make_mark("shop", "service-intentions", "db", {})}
        self.write("service-intentions", "db", Meta=meta, Sources=[{"Name": "web", "Action": "allow"}])
        self.open("dc1/intentions/default:default:web:default:default:db")
        self.sees(MANAGED)
        self.warns("Delete")
        self.fill("Description", "urgent")
        self.warns("Save…")
        self.open("dc1/intentions/create?destination=db")
        self.fill("Source", "batch")
        self.warns("Save")

    @long_search
    def test_aclObjects(self):
        """No page shows a mark, and a new description keeps it. Binding rules belong to their auth method's set."""
        mark = make_mark("shop", "role", "ci", {})
        role = self.api("PUT", "/v1/acl/role", {"Name": "ci", "Description": with_mark("old", mark)})["ID"]
        self.open("dc1/acls/roles")
        self.sees("old")
        self.assertNotIn(META_KEY, self.text())
        self.click("ci")
        self.sees(MANAGED)
        self.assertEqual(self.named("Description").get_property("value"), "old")
        self.warns("Delete")
        self.fill("Description", "new")
        self.assertIn(STOPS, self.question("Save…"))
        self.confirm("Saved ci")
        self.assertEqual(self.api("GET", f"/v1/acl/role/{role}")["Description"], with_mark("new", mark))

        description = with_mark("", make_mark("shop", "policy", "web", ""))
        policy = self.api("PUT", "/v1/acl/policy", {"Name": "web", "Description": description})["ID"]
        self.open(f"dc1/acls/policies/{policy}")
        self.fill("Description", "which is not in its file")
        self.assertNotIn(STOPS, self.question("Save…"))
        self.click_at("dialog .actions button:first-child")
        self.fill("Name", "renamed")
        self.warns("Save…")

        description = with_mark("", make_mark("shop", "auth-method", "ci", {}))
        config = {"JWTValidationPubKeys": [PUBLIC_KEY]}
        self.api(
            "PUT", "/v1/acl/auth-method", {"Name": "ci", "Type": "jwt", "Description": description, "Config": config}
        )
        self.open("dc1/acls/auth-methods/ci")
        self.sees(MANAGED)
        self.click("New binding rule")
        self.fill("Name", "web")
        self.warns("Save")
