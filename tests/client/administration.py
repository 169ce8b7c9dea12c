"""Tests of ACLs, config entries, intentions, snapshots and reports that run with txconsul and with Consul."""

from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from txconsul.client import LinkInfo, NodeIdentityInfo, Refused, ServiceIdentityInfo
from txconsul.client.administration.objects import encode

ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root", "agent": "root"}}
RULES = 'key_prefix "shop/" { policy = "write" }'


class AdministrationMixin:
    """A test case has C{client} with the token C{root}, C{client_with(token)}, and C{result} to wait for a call."""

    def test_aclObjects(self: Any) -> None:
        """
        ACL policies, roles and tokens can be created, listed, updated and deleted, and deleting one twice is no error.
        A client with an unknown token is refused when it reads or deletes one.
        """
        do, acl, stranger = self.result, self.client.acl, self.client_with("unknown").acl
        grants = {
            "policies": ["shop"],
            "service_identities": ["web", ServiceIdentityInfo("db", ["dc1"])],
            "node_identities": [NodeIdentityInfo("host1", "dc1")],
            "other": {"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]},
        }
        policy = do(acl.policies.create("shop", RULES, datacenters=["dc1"]))
        role = do(acl.roles.create("seller", **grants))
        token = do(acl.tokens.create("till", roles=["seller"], ttl=3600, **grants))
        self.assertEqual((do(acl.policies.find("shop")), do(acl.roles.find("seller"))), (policy, role))
        self.assertIsNone(do(acl.roles.find("shop")))
        self.assertEqual((token.roles, role.policies), ([LinkInfo("seller", role.id)], [LinkInfo("shop", policy.id)]))
        self.assertEqual({one.service_name for one in token.service_identities}, {"web", "db"})
        self.assertTrue(token.expiration_time and token.node_identities and token.other["TemplatedPolicies"])
        self.assertNotIn(token.secret_id, repr(token))
        self.assertTrue(do(self.client_with(token.secret_id).kv.put("shop/a", "1")))
        for kind, made in (("tokens", token), ("roles", role), ("policies", policy)):
            part = getattr(acl, kind)
            (listed,) = (one for one in do(part.get_all()) if one.id == made.id)
            if made is policy:
                self.assertRaises(ValueError, lambda: do(part.update(listed)))  # noqa: B023
                listed = do(part.get(made.id))
            listed.description = made.description = "changed"
            stored = do(part.update(listed))
            made.modify_index, made.other["Hash"] = stored.modify_index, stored.other["Hash"]
            for one in () if made is policy else (stored, made):  # Consul stores them in a random order
                one.service_identities.sort(key=lambda identity: identity.service_name)
            self.assertEqual(stored, made)
            for call in (getattr(stranger, kind).get, getattr(stranger, kind).delete):
                with self.assertRaises(Refused):
                    do(call(made.id))
            for _ in range(2):
                do(part.delete(made.id))
                self.assertIsNone(do(part.get(made.id)))
        self.assertRaises(ValueError, lambda: do(acl.tokens.create(ttl=0)))

    def test_aclConflict(self: Any) -> None:
        """An ACL object can be updated twice, but not from an earlier read, or after its deletion."""
        do, policies = self.result, self.client.acl.policies
        mine = do(policies.create("shop", RULES))
        theirs = do(policies.get(mine.id))
        for mine.description in ("first", "second"):
            do(policies.update(mine))
        self.assertEqual(self.assertRaises(Refused, lambda: do(policies.update(theirs))).status, 409)
        self.assertEqual(do(policies.get(mine.id)).description, "second")
        do(policies.delete(mine.id, cas=mine.modify_index))
        self.assertEqual(self.assertRaises(Refused, lambda: do(policies.update(mine))).status, 409)

    def test_login(self: Any) -> None:
        """A JWT gives a token, until the logout."""
        do, key = self.result, ec.generate_private_key(ec.SECP256R1())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        settings = {"JWTValidationPubKeys": [public], "JWTSupportedAlgs": ["ES256"]}
        for path, body in (
            ("auth-method", {"Name": "ci", "Type": "jwt", "Config": settings}),
            ("binding-rule", {"AuthMethod": "ci", "BindType": "service", "BindName": "web"}),
        ):
            do(self.client.request("PUT", f"/v1/acl/{path}", body=encode(body)))
        credential = jwt.encode({"nbf": 1, "exp": 2**32}, key, "ES256")
        token = do(self.client_with("").acl.login("ci", credential, meta={"host": "host1"}))
        self.assertIn("host1", token.description)
        acl = self.client_with(token.secret_id).acl
        self.assertEqual(do(acl.tokens.get_self()).auth_method, "ci")
        do(acl.logout())
        self.assertRaises(Refused, lambda: do(acl.tokens.get_self()))

    def test_config(self: Any) -> None:
        """
        A config entry of each kind can be written, read, written back and deleted. A write or deletion with an outdated
        C{cas} index returns false.
        """
        do, config = self.result, self.client.config
        for kind, name, fields in (
            ("service-defaults", "web", {"Protocol": "http"}),
            ("proxy-defaults", "global", {"Config": {"protocol": "http"}}),
            ("service-resolver", "web", {"ConnectTimeout": "3s"}),
            ("service-intentions", "*", {"Sources": [{"Name": "web", "Action": "allow"}]}),
            ("mesh", "mesh", {"AllowEnablingPermissiveMutualTLS": True}),
        ):
            self.assertTrue(do(config.put(kind, name, fields, cas=0)))
            (entry,) = do(config.get_all(kind, consistency="stale"))
            self.assertEqual((entry.kind, entry.name), (kind, name))
            entry.fields["Meta"] = {"owner": "shop"}
            self.assertFalse(do(config.put(kind, name, entry.fields, cas=0)))
            self.assertTrue(do(config.put(kind, name, entry.fields, cas=entry.modify_index)))
            self.assertFalse(do(config.delete(kind, name, cas=entry.modify_index)))
            self.assertEqual(do(config.get(kind, name)).fields, entry.fields)
            self.assertEqual([do(config.delete(kind, name)) for _ in range(2)], [True, True])
            self.assertEqual((do(config.get(kind, name)), do(config.get_all(kind))), (None, []))

    def test_intentions(self: Any) -> None:
        """An intention decides while it exists, and keeps its permissions in an update."""
        do, intentions = self.result, self.client.intentions
        for action in ("allow", "deny"):
            do(intentions.put("web", "db", action))
            self.assertEqual(do(intentions.check("web", "db")), action == "allow")
        do(self.client.config.put("service-defaults", "db", {"Protocol": "http"}))
        permissions = [{"Action": "allow", "HTTP": {"PathPrefix": "/a"}}]
        do(intentions.put("web", "db", permissions=permissions))
        (listed,) = do(intentions.get_all())
        listed.description = "changed"
        do(intentions.update(listed))
        stored = do(intentions.get("web", "db"))
        self.assertEqual((stored.source, stored.description, stored.permissions), ("web", "changed", permissions))
        listed.source_peer = "other"  # it must not become an intention of the local service
        self.assertRaises(Refused, lambda: do(intentions.update(listed)))
        for _ in range(2):
            do(intentions.delete("web", "db"))
            self.assertIsNone(do(intentions.get("web", "db")))

    def test_snapshot(self: Any) -> None:
        """A restore brings a deleted key back."""
        do, client = self.result, self.client
        do(client.kv.put("a", "1"))
        archive = do(client.snapshot.save())
        do(client.kv.delete("a"))
        do(client.snapshot.restore(archive))
        self.assertEqual(do(client.kv.get("a")).text, "1")

    def test_report(self: Any) -> None:
        """
        C{report} sets the status and output of a registration's first check, even if called before the registration
        opens, and leaves the second check alone. An unknown status is refused, and a report after closing registers
        nothing.
        """
        do = self.result

        def checks() -> list[tuple[str, str]]:
            found = do(self.client.request("GET", "/v1/agent/checks")).json()
            return [(found[id]["Status"], found[id]["Output"]) for id in sorted(found)]

        registration = self.client.services.registered("web", 80, check={"TTL": "1h"}, drain=0)
        do(registration.report("critical", "starting"))
        do(registration.open())
        self.assertEqual(checks(), [("critical", "starting"), ("critical", "")])
        for report in (("warning", "slow"), ("passing", "")):
            do(registration.report(*report))
            self.assertEqual(checks(), [report, ("critical", "")])
        self.assertRaises(ValueError, lambda: do(registration.report("fine")))
        do(registration.close())
        do(registration.report("warning"))
        self.assertEqual(checks(), [])
