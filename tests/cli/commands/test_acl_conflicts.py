"""No command overwrites a change of an ACL object that it has not seen."""

from tests import slow
from tests.agent.cluster.histories import HistoryTestCase
from tests.cli.commands.apply.set_case import CHANGED, FILES, PADDING, SetTestCase, is_write, method


class _ColleagueTestCase(HistoryTestCase):
    """@ivar before_write: called just before the next write of a command."""

    before_write = None

    def exchange(self, request):
        if is_write(request) and self.before_write:
            change, self.before_write = self.before_write, None
            change()
        return super().exchange(request)

    def describe(self, path, description):
        self.write(path, self.read(path) | {"Description": description})


@slow
class SameMomentTests(_ColleagueTestCase):
    """A colleague's change arrives after all reads of a command, and before its write."""

    def setUp(self):
        self.start(1, 0)
        self.add_auth_method()
        rule, token = self.read("acl/binding-rules")[0]["ID"], self.write("acl/token", {})["AccessorID"]
        policy, role = (self.write(f"acl/{kind}", {"Name": "shop"})["ID"] for kind in ("policy", "role"))
        self.objects = {
            "policy": (f"acl/policy/{policy}", "-name=shop"),
            "role": (f"acl/role/{role}", "-name=shop"),
            "token": (f"acl/token/{token}", f"-accessor-id={token}"),
            "auth-method": ("acl/auth-method/pods", "-name=pods"),
            "binding-rule": (f"acl/binding-rule/{rule}", f"-id={rule}"),
        }

    def assertKept(self, path, status, *words):
        self.before_write = lambda: self.describe(path, "of the colleague")
        self.assertIn("just now", self.command(status, *words))
        self.assertEqual(self.read(path)["Description"], "of the colleague")

    def test_commands(self):
        """Each update fails, and so does a deletion by name."""
        for kind, (path, flag) in self.objects.items():
            self.assertKept(path, 1, "acl", kind, "update", flag, "-description=mine")
            if kind in ("policy", "role"):
                self.assertKept(path, 1, "acl", kind, "delete", flag)

    def test_undo(self):
        """The undo of an update or a creation ends with status 2."""
        for path, _ in self.objects.values():
            self.describe(path, "by mistake")
            self.assertKept(path, 2, "undo", self.last())
        path = "acl/role/" + self.write("acl/role", {"Name": "new"})["ID"]
        self.assertKept(path, 2, "undo", self.last())

    def test_undoOfDeletion(self):
        """The undo of a deletion does not replace an object that a colleague has just brought back."""
        path = self.objects["policy"][0]
        self.delete(path)
        self.before_write = lambda: self.write(f"{path}?undelete=true", {"Name": "theirs"})
        self.command(2, "undo", self.last())
        self.assertEqual(self.read(path)["Name"], "theirs")


@slow
class LaggingSecondaryTests(_ColleagueTestCase):
    def setUp(self):
        self.start(1, 0, ("dc1", "dc2"), acl={"enable_token_replication": True})
        self.via = self.cluster.leader("dc2").name

    def stop_replication(self):
        replication = self.cluster[self.via].agent.server.duties._acl_replication
        self.patch(replication, "startService", lambda: None)
        replication.stopService()

    def test_globalObjects(self):
        """An update does not give back a policy or rule that the primary datacenter has removed."""
        management = {"Policies": [{"Name": "global-management"}]}
        bodies = {
            "policy": {"Name": "a", "Rules": 'acl = "write"'},
            "role": {"Name": "a"} | management,
            "token": management,
        }
        made = {kind: self.write(f"acl/{kind}", body) for kind, body in bodies.items()}
        self.stop_replication()
        for kind, stored in made.items():
            id, field = stored.get("ID") or stored["AccessorID"], "Rules" if kind == "policy" else "Policies"
            self.write(f"acl/{kind}/{id}", stored | {field: None})
            self.command(0, "acl", kind, "update", f"-id={id}", "-description=new")
            self.assertTrue(self.read(f"acl/{kind}/{id}").get(field), f"the copy of the {kind} does not lag")
            in_primary = self.read(f"acl/{kind}/{id}?dc=dc1")
            self.assertEqual((in_primary["Description"], bool(in_primary.get(field))), ("new", False))

    def test_tokens(self):
        """A local token and a global one that is not replicated yet are updated, but not a local one of the primary."""
        self.stop_replication()
        for dc, is_local, status in (("dc2", True, 0), ("dc1", False, 0), ("dc1", True, 1)):
            id = self.write(f"acl/token?dc={dc}", {"Local": is_local})["AccessorID"]
            self.command(status, "acl", "token", "update", f"-accessor-id={id}", "-description=new")

    def test_undoOfLocalToken(self):
        """The undo of a local token's change reads and writes it in its own datacenter."""
        path = "acl/token/" + self.write("acl/token", {"Local": True, "Description": "old"})["AccessorID"]
        self.describe(path, "new")
        self.command(0, "undo", self.last())
        self.assertEqual(self.read(path)["Description"], "old")


@slow
class ApplyTests(SetTestCase):
    def test_everyWrite(self):
        """Each write and deletion of an ACL object has a condition."""
        self.apply(FILES | PADDING | {"auth-methods/ci.json": method("ci", "ops", "qa"), "policies/pruned.hcl": ""})
        writes = self.writes
        self.apply(CHANGED | PADDING, "-prune")
        targets = [write.target for write in writes + self.writes if write.target.startswith("/v1/acl/")]
        self.assertEqual({"cas=" in target for target in targets}, {True})

    def test_sameMoment(self):
        """A binding rule that a colleague changes between the writes of its auth method stays, and stops the run."""
        self.apply({"auth-methods/ci.json": method("ci")})
        (rule,) = self.get("acl/binding-rules")
        path, files = f"acl/binding-rule/{rule['ID']}", {"auth-methods/ci.json": method("dev")}

        def narrow(number):
            if self.object_writes:
                self.reconnect()
                self.put(path, rule | {"Selector": 'value.team == "nobody"'})

        self.after_write = narrow
        self.assertIn("during this run", self.apply(files, status=1))
        self.reconnect()
        self.apply(files, status=1)
        self.assertIn("nobody", self.get(path)["Selector"])
        self.apply(files, "-adopt=all")
