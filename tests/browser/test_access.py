"""Access control, intentions and the cluster in a browser."""

from __future__ import annotations

import json
from time import time

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.browser.browser import MANAGER, BrowserTestCase


class AccessTests(BrowserTestCase):
    """With access control, where nothing is allowed without a token."""

    more = {
        "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}},
    }

    def test_login(self) -> None:
        """The token is kept as Consul's UI keeps it, until the user logs out."""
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
        self.sees("Log in")
        self.assertIsNone(self.browser.execute_script("return localStorage.getItem('consul:token')"))
        self.assertEqual(self.browser.execute_script("return sessionStorage.length"), 0)
        self.assertEqual(self.named("Value").get_attribute("value"), "")

    def test_account(self) -> None:
        """Only a token that the agent refuses is called invalid. One that an auth method made ends with the logout."""
        key = ec.generate_private_key(ec.SECP256R1())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        method = {"Name": "tickets", "Type": "jwt", "MaxTokenTTL": "1h", "Config": {"JWTValidationPubKeys": [public]}}
        self.api("PUT", "/v1/acl/auth-method", method)
        self.api("PUT", "/v1/acl/binding-rule", {"AuthMethod": "tickets", "BindType": "service", "BindName": "web"})
        self.open("")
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

    def test_policyRoleToken(self) -> None:
        """A policy, a role and a token are made, changed and deleted."""
        self.open("dc1/acls/policies/create")
        self.log_in()
        self.fill("Name", "reader")
        self.fill("Rules", 'key_prefix "config/" { policy = "read" }')
        self.sees("keys that begin with config/")
        self.click("Save")
        self.sees("Saved reader")
        policy = self.api("GET", "/v1/acl/policy/name/reader")
        self.assertIn("config/", policy["Rules"])

        self.open("dc1/acls/roles/create")
        self.fill("Name", "readers")
        self.choose("Add to Policies", "reader")
        self.click("Save")
        self.sees("Saved readers")
        role = self.api("GET", "/v1/acl/role/name/readers")
        self.assertEqual(role["Policies"], [{"ID": policy["ID"], "Name": "reader"}])

        self.open("dc1/acls/tokens/create")
        self.fill("Description", "for the shop")
        self.choose("Add to Roles", "readers")
        self.click("Save")
        self.sees("The token is saved", "for the shop")
        self.click("for the shop")
        self.fill("Description", "for the market")
        self.click("Save")
        self.sees("for the market")
        token = next(one for one in self.api("GET", "/v1/acl/tokens") if one["Description"] == "for the market")
        self.assertEqual([one["Name"] for one in token["Roles"]], ["readers"])
        self.open(f"dc1/acls/tokens/{token['AccessorID']}")
        self.click("Clone")
        self.sees("Copy of for the market")
        self.click("Delete")
        self.click_at("dialog .danger")
        self.sees("Deleted Copy of")
        self.assertNotIn("Copy of", str(self.api("GET", "/v1/acl/tokens")))

        # What the token may not do is said before it is tried.
        self.api("PUT", "/v1/kv/config/a", b"x")
        self.click("Log out")
        self.log_in(token["SecretID"])
        self.open("dc1/kv/config/a/edit")
        self.sees('Your token lacks the permission key:write for "config/a".')
        self.assertFalse(self.named("Delete").is_enabled())

    def test_missingRights(self) -> None:
        """Who may only read sees which permission sessions and peers need."""
        rules = 'operator = "read" node_prefix "" { policy = "read" } session_prefix "" { policy = "read" }'
        self.api("PUT", "/v1/acl/policy", {"Name": "reader", "Rules": rules})
        secret = self.api("PUT", "/v1/acl/token", {"Policies": [{"Name": "reader"}]})["SecretID"]
        self.api("PUT", "/v1/session/create", {"Node": "one", "Name": "deploy"})
        self.open("dc1/nodes/one/lock-sessions")
        self.log_in(secret)
        self.sees("deploy", 'Your token lacks the permission session:write for "one".')
        self.assertFalse(self.named("End").is_enabled())
        self.open("dc1/peers")
        self.sees("Your token lacks the permission peering:write.")
        self.assertFalse(self.named("Make a token").is_enabled())

    def test_intentions(self) -> None:
        """An intention is made, changed and deleted."""
        self.open("dc1/intentions/create")
        self.log_in()
        self.fill("Source", "web")
        self.fill("Destination", "db")
        self.browser.refresh()
        self.sees("your unsaved changes")
        self.click("Save")
        self.sees("The intention is saved")
        exact = "/v1/connect/intentions/exact?source=web&destination=db"
        self.assertEqual(self.api("GET", exact)["Action"], "allow")
        self.open("dc1/intentions/default:default:web:default:default:db")
        self.click("Deny")
        self.click("Save")
        self.sees("The intention is saved")
        self.assertEqual(self.api("GET", exact)["Action"], "deny")
        self.click_at(".list a.row")
        self.click("Delete")
        self.click_at("dialog .danger")
        self.sees("The intention is deleted")
        self.assertIsNone(self.api("GET", exact))

    def test_cluster(self) -> None:
        """The servers' state is shown; a token for a peer is made."""
        self.open("dc1/overview/server-status")
        self.log_in()
        self.sees("All servers are healthy", "leader", "voter")
        self.click("Peers")
        self.fill("Name of the other cluster", "east")
        self.click("Make a token")
        self.sees("Token for the other cluster", "pending")
        self.assertEqual([one["Name"] for one in self.api("GET", "/v1/peerings")], ["east"])
