"""C{txconsul undo} for ACL objects."""

from tests import slow
from tests.agent.cluster.histories import HistoryTestCase
from tests.agent.grpc_services.messages import AUTH_METHOD
from tests.cli.commands.undo.undo_case import UndoTestCase
from txconsul.api.methods.acl import object_writes
from txconsul.records.acl.kinds import ACL_KINDS
from txconsul.testing import MemoryCluster


class ACLTests(UndoTestCase):
    def test_builtIn(self):
        """A dry run refuses the creation of the objects that servers do not delete."""
        created = [row for row in self.rows() if row["ID"].startswith("00000000-0000-0000-0000-")]
        self.assertEqual(len(created), 3)
        for row in created:
            self.assertIn("built-in", self.command(1, "undo", "-dry-run", row["Index"]))

    def test_ownToken(self):
        """A dry run refuses the creation of the caller's token, which only another token can delete."""
        secret, _ = self.admin("deploy")
        self.assertIn("another token", self.command(1, "undo", "-dry-run", self.last(), token=secret))
        self.command(0, "undo", "-dry-run", self.last())

    @slow
    def test_linkToDeletedPolicy(self):
        """A token that was changed while its policy was deleted has it again when both changes are undone."""
        policy = self.write("acl/policy", {"Name": "shop"})["ID"]
        path = "acl/token/" + self.write("acl/token", {"Policies": [{"ID": policy}]})["AccessorID"]
        indexes = self.change(f"acl/policy/{policy}", method="DELETE"), self.change(path, {"Description": "new"})
        for index in reversed(indexes):
            self.command(0, "undo", index)
        self.assertEqual(self.read(path)["Policies"], [{"ID": policy, "Name": "shop"}])

    def test_deletedBindingRule(self):
        """A deleted binding rule comes back with its ID."""
        self.add_auth_method()
        path = "acl/binding-rule/" + self.read("acl/binding-rules")[0]["ID"]
        self.command(0, "undo", self.change(path, method="DELETE"))
        self.assertEqual(self.read(path)["AuthMethod"], "pods")

    def test_needsParameter(self):
        """Without C{undelete}, the API accepts neither the ID of a deleted object nor a link to it."""
        policy, role = (self.write(f"acl/{kind}", {"Name": "shop"}) for kind in ("policy", "role"))
        token = self.write("acl/token", {"Policies": [{"Name": "shop"}]})
        writes = {f"acl/policy/{policy['ID']}": policy, f"acl/role/{role['ID']}": role}
        for path in writes:
            self.delete(path)
        writes[f"acl/token/{token['AccessorID']}"] = token
        reasons = "cannot find policy", "cannot find role", "No such ACL policy with ID"
        for (path, body), reason in zip(writes.items(), reasons, strict=True):
            response = self.ask("PUT", path, body)
            self.assertEqual((response.status, reason in response.text), (500, True), response.text)

    def test_refused(self):
        """A token's deletion, an auth method's creation and deletion, and a restore are not undone."""
        indexes = [
            self.change(f"acl/token/{self.admin('a')[1]}", method="DELETE"),
            self.change("acl/auth-method", AUTH_METHOD),
        ]
        indexes += [
            self.change("acl/auth-method/pods", method="DELETE"),
            self.change("snapshot", self.ask("GET", "snapshot").body),
        ]
        reasons = "no token's secret", "also delete binding rules", "no auth method's Config", "it is a restore"
        for index, reason in zip(indexes, reasons, strict=True):
            self.assertIn(reason, self.refusal(index))


@slow
class HiddenLinkTests(UndoTestCase):
    """The API hides the links to deleted policies and roles."""

    def grant(self, holder, field, kind):
        """Let a token or a role get a link by mistake, delete its object, and return the holder and both indexes."""
        linked = self.write(f"acl/{kind}", {"Name": f"pay-{holder}"})["ID"]
        made = self.write(f"acl/{holder}", {"Name": f"guest-{kind}"})
        path = f"acl/{holder}/{made.get('ID') or made['AccessorID']}"
        granted = self.change(path, {"Name": made["Name"], field: [{"ID": linked}]})
        return path, granted, self.change(f"acl/{kind}/{linked}", method="DELETE")

    def test_grant(self):
        """An undone grant does not return with its deleted object."""
        for holder, field, kind in (
            ("token", "Policies", "policy"),
            ("token", "Roles", "role"),
            ("role", "Policies", "policy"),
        ):
            path, granted, deleted = self.grant(holder, field, kind)
            self.assertRegex(self.command(0, "undo", "-dry-run", granted), f'Deleted{field}: - .*"pay-{holder}"')
            self.command(0, "undo", granted)
            self.assertIn("Nothing to do", self.command(0, "undo", granted))
            self.command(0, "undo", deleted)
            self.assertFalse(self.read(path).get(field))

    def test_laterGrant(self):
        """A hidden link that a later change has added counts as a change since."""
        path = "acl/token/" + self.write("acl/token", {})["AccessorID"]
        index, policy = self.change(path, {"Description": "a"}), self.write("acl/policy", {"Name": "pay"})["ID"]
        self.write(path, {"Description": "a", "Policies": [{"ID": policy}]})
        self.delete(f"acl/policy/{policy}")
        self.assertRegex(self.command(2, "undo", index), 'DeletedPolicies: \\+ .*"pay"')

    def test_untouchedLink(self):
        """A link that the change has not touched stays, although its policy was deleted since."""
        policy = self.write("acl/policy", {"Name": "pay"})["ID"]
        path = "acl/token/" + self.write("acl/token", {"Policies": [{"ID": policy}]})["AccessorID"]
        edited = self.change(path, {"Description": "new", "Policies": [{"ID": policy}]})
        for index in edited, self.change(f"acl/policy/{policy}", method="DELETE"):
            self.command(0, "undo", index)
        self.assertEqual(self.read(path)["Policies"], [{"ID": policy, "Name": "pay"}])

    def test_regainedPolicyIsShown(self):
        """A dry run names a policy that a token would get, although it was deleted at the time of the change."""
        path, _, deleted = self.grant("token", "Policies", "policy")
        edited = self.change(path, {"Description": "new"})
        self.command(0, "undo", deleted)
        self.assertRegex(self.command(0, "undo", "-dry-run", edited), ' Policies: \\+ .*"pay-token"')

    def test_holdersAreShown(self):
        """A dry run names the tokens that would get a deleted policy back."""
        path, _, deleted = self.grant("token", "Policies", "policy")
        self.assertIn(f"get it back: token {path.rpartition('/')[2]}", self.command(0, "undo", "-dry-run", deleted))


@slow
class InUseTests(UndoTestCase):
    def test_policy(self):
        """A policy in use stays. The error names its users, and a command that deletes it anyway."""
        policy, index = self.write("acl/policy", {"Name": "no-pay"})["ID"], self.last()
        self.write("acl/role", {"Name": "staff", "Policies": [{"ID": policy}]})
        token = self.write("acl/token", {"Description": "ann", "Policies": [{"ID": policy}]})["AccessorID"]
        error = self.refusal(index)
        self.assertIn(f"in use by role staff, token {token} (ann).", error)
        self.assertTrue(self.read(f"acl/policy/{policy}"))
        self.command(0, *error.split('"')[-2].split()[1:])
        self.assertIsNone(self.read(f"acl/policy/{policy}"))

    def test_role(self):
        """The creation of a role is undone only when no token has it any more."""
        role, index = self.write("acl/role", {"Name": "staff"})["ID"], self.last()
        token = self.write("acl/token", {"Roles": [{"ID": role}]})["AccessorID"]
        self.assertIn(token, self.refusal(index))
        self.write(f"acl/token/{token}", {})
        self.command(0, "undo", index)

    def test_bindingRule(self):
        """A dry run names the binding rules that give a role which it would delete."""
        self.write("acl/auth-method", AUTH_METHOD)
        rule = self.write("acl/binding-rule", {"AuthMethod": "pods", "BindType": "role", "BindName": "staff"})["ID"]
        self.assertIn(rule, self.command(0, "undo", "-dry-run", self.change("acl/role", {"Name": "staff"})))


@slow
class OtherDatacenterTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0, ("dc1", "dc2"), acl={"enable_token_replication": True})
        self.policy, self.index = self.write("acl/policy", {"Name": "no-pay"})["ID"], self.last()
        self.cluster.advance(10)

    def test_localToken(self):
        """A local token of another datacenter counts as a user of a policy."""
        token = self.write("acl/token?dc=dc2", {"Local": True, "Policies": [{"ID": self.policy}]})["AccessorID"]
        self.assertIn(token, self.command(1, "undo", self.index))
        self.delete(f"acl/token/{token}?dc=dc2")
        self.command(0, "undo", self.index)

    def test_silent(self):
        """A datacenter that does not respond does not count as one without users."""
        self.cluster["dc2-server1"].kill()
        self.assertIn("unknown which tokens use it", self.command(1, "undo", self.index))


@slow
class SecuredTests(HistoryTestCase):
    def test_ownObjects(self):
        """A dry run refuses the creation of each policy and token that a secured cluster has made for itself."""
        self.cluster = self.enterContext(MemoryCluster(1, 1, secure=True))
        token = self.cluster.management_token
        rows = [row for row in self.rows(token=token) if row["Action"] == "create" and row["Kind"] in ACL_KINDS]
        self.assertGreater(len(rows), 5)
        for row in rows:
            self.assertIn("cannot be undone", self.command(1, "undo", "-dry-run", row["Index"], token=token))


@slow
class DryRunTests(UndoTestCase):
    """A dry run fails where the real one would."""

    def test_nameTaken(self):
        """A policy or a role returns neither from its deletion nor from a renaming if another one has its name."""
        for kind in "policy", "role":
            for name, method in ("a", "DELETE"), ("b", "PUT"):
                path = f"acl/{kind}/" + self.write(f"acl/{kind}", {"Name": name})["ID"]
                index = self.change(path, {"Name": "renamed"}, method)
                other = self.write(f"acl/{kind}", {"Name": name.upper()})["ID"]
                self.assertIn(f"{other} has the name {name} now", self.refusal(index))

    def test_refusedRules(self):
        """Rules that servers no longer accept do not return."""
        patch = self.patch(object_writes, "_refuse_ignored_restrictions", lambda *arguments: None)
        policy = self.write("acl/policy", {"Name": "old", "Rules": 'key_prefx "a" { policy = "deny" }'})["ID"]
        patch.restore()
        self.assertIn("would be ignored", self.refusal(self.change(f"acl/policy/{policy}", method="DELETE")))

    def deleted_rule(self):
        self.add_auth_method()
        return self.change("acl/binding-rule/" + self.read("acl/binding-rules")[0]["ID"], method="DELETE")

    def test_deletedAuthMethod(self):
        """A binding rule does not return without its auth method."""
        index = self.deleted_rule()
        self.delete("acl/auth-method/pods")
        self.assertIn("the auth method pods is deleted", self.refusal(index))

    def test_lostClaim(self):
        """A binding rule does not return if its auth method no longer maps the claim that it needs."""
        index = self.deleted_rule()
        self.write("acl/auth-method/pods", AUTH_METHOD | {"Config": AUTH_METHOD["Config"] | {"ClaimMappings": {}}})
        self.assertIn("value.name", self.refusal(index))
