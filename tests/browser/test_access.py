"""Logging in, tokens, policies, roles and auth methods in a browser."""

import json
import re
from time import time
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.browser.browser import MANAGER, BrowserTestCase, task

#: The page reads nothing again by itself, so that a test decides when it learns of a change.
NO_UPDATES = "localStorage.setItem('consul:client', JSON.stringify({blocking: false}))"

#: The last use of tokens is read again after a short time.
FAST_REFRESH = "const every = setInterval; window.setInterval = (run, ms) => every(run, ms === 15000 ? 300 : ms)"
#: Just before the next write with a condition, another user writes these fields of its object.
CHANGE_BEFORE_WRITE = """
const [fields, ask] = [arguments[0], fetch];
window.fetch = async (path, options) => {
  if (String(path).includes("&cas=")) {
    window.fetch = ask;
    const [plain, { headers }] = [path.split("?")[0], options];
    const stored = await (await ask(plain, { headers })).json();
    await ask(plain, { method: "PUT", headers, body: JSON.stringify({ ...stored, ...fields }) });
  }
  return ask(path, options);
};
"""
COUNT_LOGOUTS = """
const ask = fetch;
window.logouts = 0;
window.fetch = (path, options) => ((logouts += String(path).includes("/acl/logout")), ask(path, options));
"""


class AccessTests(BrowserTestCase):
    """With access control, where nothing is allowed without a token."""

    more = {
        "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}},
    }

    def acl(self, path: str, value: object = None) -> Any:
        """Read an object of access control, or write it."""
        return self.api("GET" if value is None else "PUT", f"/v1/acl/{path}", value)

    def confirm(self) -> None:
        """Agree to the question of a dialog."""
        self.click_at("dialog .actions button:last-child")

    def value(self, name: str) -> str | None:
        """The text in a field."""
        return self.named(name).get_attribute("value")

    def refuses(self, button: str, reason: str) -> None:
        """Wait until a button is disabled with this reason."""
        self.until(lambda _: reason in (self.named(button).get_dom_attribute("title") or ""), reason)
        element = self.named(button)
        self.assertTrue(not element.is_enabled() or element.get_dom_attribute("aria-disabled") == "true", button)

    @task("log in with a token")
    def test_login(self) -> None:
        """
        A wrong secret is refused, and a valid token is kept in local storage, not in the URL. Logging out removes the
        token and any unsaved text.
        """
        self.register("shop")
        self.open("dc1/services")
        self.sees("Log in to see this")
        self.click("Log in")
        self.fill("Secret ID", "wrong")
        self.click_at("dialog button.main")
        self.sees("There is no token with this secret.")
        self.click("Cancel")
        self.log_in()
        self.sees("shop", "Initial Management Token")
        kept = json.loads(self.browser.execute_script("return localStorage.getItem('consul:token')"))
        self.assertEqual(kept["SecretID"], MANAGER)
        self.assertNotIn(MANAGER, self.browser.current_url)
        self.open("dc1/kv/create")
        self.fill("Value", "unsaved secret")
        self.assertIn("unsaved secret", self.browser.execute_script("return JSON.stringify(sessionStorage)"))
        self.click("Log out")
        self.click("Discard and log out")
        self.sees("Log in")
        self.assertIsNone(self.browser.execute_script("return localStorage.getItem('consul:token')"))
        self.assertEqual(self.browser.execute_script("return sessionStorage.length"), 0)
        self.assertEqual(self.named("Value").get_attribute("value"), "")

    def test_warningOfWrite(self) -> None:
        """The agent's warning about a new binding rule appears beside the note of the success."""
        key = ec.generate_private_key(ec.SECP256R1()).public_key()
        public = key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        self.acl("auth-method", {"Name": "tickets", "Type": "jwt", "Config": {"JWTValidationPubKeys": [public]}})
        self.open("dc1/acls/auth-methods")
        self.log_in()
        self.click("tickets")
        self.click("New binding rule")
        self.fill("Selector", 'value["<b>"] != guest')
        self.fill("Name", "web")
        self.click("Save")
        self.sees("Saved", 'maps no claim to "value.<b>"')

    @task("see auth methods and binding rules")
    def test_authMethod(self) -> None:
        """
        A binding rule is made and changed. The token of a login ends with the logout. Only a token that the agent
        refuses is called invalid.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        method = {"Name": "tickets", "Type": "jwt", "MaxTokenTTL": "1h", "Config": {"JWTValidationPubKeys": [public]}}
        self.acl("auth-method", method)
        self.open("dc1/acls/auth-methods")
        self.log_in()
        self.click("tickets")
        self.sees("after 1 h", "BEGIN PUBLIC KEY", "nobody can log in")
        self.acl("auth-method", {**method, "Name": "other"})
        self.open("dc1/acls/binding-rules/create?authmethod=other")
        self.fill("Selector", "a draft for the other method")
        self.open("dc1/acls/auth-methods/tickets")
        self.click("New binding rule")
        self.assertEqual(self.value("Selector"), "")
        self.choose("Gives", "templated policy")
        self.fill("Name", "builtin/service")
        self.fill("Variable", "web")
        self.click("Save")
        self.sees("for web", "for every login")
        self.click("templated policy builtin/service")
        self.fill("Description", "for the shop")
        self.click("Save…")
        self.confirm()
        self.sees("for every login", "for the shop")
        (rule,) = self.acl("binding-rules")
        self.assertEqual((rule["Description"], rule["BindVars"]), ("for the shop", {"name": "web"}))

        self.click("Log out")
        self.click("Discard and log out")
        self.click("Settings")
        self.click("Log in")
        self.click("Use an auth method")
        self.fill("Name of the auth method", "tickets")
        self.fill("Bearer token", jwt.encode({"iat": time(), "exp": time() + 600}, key, "ES256"))
        self.click_at("dialog button.main")
        self.sees("Logged in as")
        made = [one["AuthMethod"] for one in self.api("GET", "/v1/acl/tokens") if "AuthMethod" in one]
        self.assertEqual(made, ["tickets"])
        self.run_first(
            "const real = fetch; window.fetch = async (path, ...more) => path.endsWith('/token/self')"
            " ? new Response('limit reached', {status: 429}) : real(path, ...more)"
        )
        self.browser.refresh()
        self.sees("Logged in as")
        self.click("Log out")
        self.until(lambda _: "tickets" not in str(self.api("GET", "/v1/acl/tokens")))
        self.run_first("localStorage.setItem('consul:token', JSON.stringify({SecretID: 'old'})); window.fetch = real")
        self.browser.refresh()
        self.sees("Your token is no longer valid")

    def test_tokenOfProgram(self) -> None:
        """
        A token's page shows when a program has used it. Logging in with that token and out again does not revoke it.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        self.acl("auth-method", {"Name": "jobs", "Type": "jwt", "Config": {"JWTValidationPubKeys": [public]}})
        self.acl("binding-rule", {"AuthMethod": "jobs", "BindType": "service", "BindName": "web"})
        bearer = jwt.encode({"iat": time(), "exp": time() + 600}, key, "ES256")
        token = self.api("POST", "/v1/acl/login", {"AuthMethod": "jobs", "BearerToken": bearer})
        headers = {"X-Consul-Token": token["SecretID"]}
        self.run_first(FAST_REFRESH + ";" + COUNT_LOGOUTS)
        self.open(f"dc1/acls/tokens/{token['AccessorID']}")
        self.log_in()
        self.until(lambda _: re.search("never used|unused for|none seen", self.text()))
        self.assertEqual(self.ask("GET", "/v1/catalog/services", headers=headers).status, 200)
        self.until(lambda _: re.search(r"Last use\s+used", self.text()), "the use")

        self.click("Log in with it")
        self.confirm()
        self.sees("Your token may not read this")
        self.click("Log out")
        self.log_in(token["SecretID"])
        self.click("Log out")
        self.named("Log in")
        self.assertEqual(self.browser.execute_script("return logouts"), 0)
        self.assertEqual(self.ask("GET", "/v1/acl/token/self", headers=headers).status, 200)

    @task("see, create, change, delete policies")
    def test_policy(self) -> None:
        """
        A policy can be created, changed and deleted, and its rules are explained while they are typed. Saving reports a
        concurrent change of the rules, and keeps line endings, datacenters and others' changes of other fields.
        """
        self.open("dc1/acls/policies/create")
        self.log_in()
        self.sees("Nothing yet")
        self.fill("Rules", 'key "a" {')
        self.sees("Failed to parse ACL rules")
        self.assertNotIn("Nothing yet", self.text())
        self.fill("Rules", '{"acl": "write", "key_prefx": {}, "key_prefix": [{"config/": [{"policy": "read"}]}]}')
        self.sees("can give itself every permission", "keys that begin with config/", 'did you mean "key_prefix"')
        self.fill("Name", "reader")
        self.fill("Valid in", "dc1, dc2")
        self.click("Save")
        self.click("Save anyway")
        self.sees("Saved reader", "only in dc1, dc2")

        rules = '# one\r\n# two\nacl = "read"\r\n'
        policy = self.acl("policy/name/reader")
        path = f"policy/{policy['ID']}"
        self.acl(path, {**policy, "Rules": rules})
        self.run_first(NO_UPDATES)
        self.open(f"dc1/acls/policies/{policy['ID']}")
        self.named("Rules").send_keys('mesh = "read"\n')
        self.click("Save…")
        self.sees("1 line added, 0 removed")
        self.acl(path, {**policy, "Rules": rules + 'keyring = "deny"\r\n'})
        self.confirm()
        self.sees("Somebody else has changed this", 'keyring = "deny"')
        self.assertNotIn("mesh", self.acl(path)["Rules"])

        self.browser.refresh()  # neither the conflict nor the text is lost
        self.sees("Somebody else has changed this")
        self.assertIn("mesh", self.value("Rules") or "")
        self.click("Keep my changes")
        self.click("Save…")
        self.sees("1 line added, 1 removed")
        self.acl(path, {**self.acl(path), "Description": "of somebody else"})
        self.confirm()
        self.sees("Saved reader")
        saved = self.acl(path)
        self.assertEqual(
            (saved["Rules"], saved["Description"], saved["Datacenters"]),
            (rules + 'mesh = "read"\r\n', "of somebody else", ["dc1", "dc2"]),
        )
        self.click("reader")
        self.click("Delete")
        self.confirm()
        self.sees("Deleted reader")
        self.assertIsNone(self.acl(path))

    def test_changeAtSameMoment(self) -> None:
        """A change that arrives just before a form's write is kept, and one just before its deletion prevents that."""
        id, deny = self.acl("policy", {"Name": "racing"})["ID"], 'keyring = "deny"'
        self.open(f"dc1/acls/policies/{id}")
        self.log_in()
        self.fill("Description", "mine")
        self.click("Save…")
        self.browser.execute_script(CHANGE_BEFORE_WRITE, {"Rules": deny})
        self.confirm()
        self.sees("Saved racing")
        saved = self.acl(f"policy/{id}")
        self.assertEqual((saved["Description"], saved["Rules"]), ("mine", deny))

        self.open(f"dc1/acls/policies/{id}")
        self.click("Delete")
        self.browser.execute_script(CHANGE_BEFORE_WRITE, {"Description": "theirs"})
        self.confirm()
        self.sees("Not deleted")
        self.api("DELETE", f"/v1/acl/policy/{id}")

    def test_initialTokenWarns(self) -> None:
        """The deletion of the initial management token names the setting that brings it back."""
        other = self.acl("token", {"Policies": [{"Name": "global-management"}]})
        self.open(f"dc1/acls/tokens/{self.acl('token/self')['AccessorID']}")
        self.log_in(other["SecretID"])
        self.sees("Initial Management Token", "Clone")
        self.click("Delete")
        self.confirm()
        self.sees("Deleted Initial Management Token", "acl.tokens.initial_management")

    @task("see, create, change, delete roles")
    @task("see, create, change, clone, delete tokens")
    def test_roleAndToken(self) -> None:
        """
        Roles and tokens can be created with policies, identities and templates, changed without losing concurrent
        changes, and deleted; a token can also be cloned. With a read-only token, the buttons for changes are disabled
        and say why.
        """
        self.acl("policy", {"Name": "reader", "Rules": 'acl = "read" service "web" { policy = "deny" }'})
        self.open("dc1/acls/roles/create")
        self.log_in()
        self.fill("Name", "readers")
        self.choose("Add to Policies", "reader")
        self.click("Add a templated policy")
        self.choose("Template", "builtin/dns")
        self.sees("all prepared queries")
        self.click("Save")
        self.sees("Saved readers", "template builtin/dns")
        self.click("readers")
        self.fill("Description", "mine")
        role = self.acl("role/name/readers")
        self.acl(f"role/{role['ID']}", {**role, "Description": "theirs"})
        self.click("Use their version")
        self.until(lambda _: self.value("Description") == "theirs")
        self.click("Add a node identity")
        self.fill("Node name", "n1")
        self.click("Save…")
        self.confirm()
        self.sees("Saved readers", "node n1 in dc1")

        self.open("dc1/acls/tokens/create")
        self.fill("Description", "for the shop")
        self.choose("Add to Roles", "readers")
        self.click("Add a service identity")
        self.until(lambda page: page.switch_to.active_element == self.named("Service name"), "the focus")
        self.press("web")
        self.click("Add a templated policy")
        self.choose("Template", "builtin/api-gateway")
        self.fill("Name in the template", "edge")
        self.fill("Datacenters of the template", "dc1, dc2")
        self.fill("Expires after", "8h")
        self.click("Only valid in dc1")
        self.click("Save")
        self.sees("Saved for the shop", "in 7 h", "only in dc1", "node identity n1 of role readers", "service edge")
        self.sees("deny\nservice web\npolicy reader of role readers", "write\nservice web-sidecar-proxy")
        path = "token/" + self.browser.current_url.rpartition("/")[2]
        token = self.acl(path)
        self.assertEqual(token["TemplatedPolicies"][0]["Datacenters"], ["dc1", "dc2"])
        self.assertNotIn(token["SecretID"], self.text())
        self.click("Show")
        self.sees(token["SecretID"])

        self.fill("Description", "for the market")
        self.click("Save…")
        token = self.acl(path, {**token, "NodeIdentities": [{"NodeName": "n2", "Datacenter": "dc2"}]})
        self.confirm()
        self.sees("expires in 7 h", "node n2 in dc2", "service web", "template builtin/api-gateway edge in dc1, dc2")
        saved = self.acl(path)
        self.assertEqual({name for name in token if saved[name] != token[name]}, {"Description", "Hash", "ModifyIndex"})

        self.click("for the market")
        self.click("Clone")
        self.confirm()
        self.sees("Copy of for the market")
        self.click("Delete")
        self.confirm()
        self.sees("Deleted Copy of")
        self.assertNotIn("Copy of", str(self.acl("tokens")))

        # The token may read the pages of access control, and change nothing.
        self.click("for the market")
        self.click("Log in with it")
        self.confirm()
        self.sees("Only shown with acl:write", "service edge")
        for button in ("Save…", "Clone"):
            self.refuses(button, "Your token lacks the permission acl:write.")
        self.refuses("Delete", "You are logged in with this token.")
        self.click("Roles")
        self.refuses("New role", "acl:write")
        self.click("Peers")
        self.refuses("Make a token", "peering:write")

        self.click("Log out")
        self.open(f"dc1/acls/roles/{role['ID']}")
        self.log_in()
        self.sees("for the market")
        self.click("Delete")
        self.confirm()
        self.sees("Deleted readers")
        self.assertEqual(self.acl("roles"), [])
