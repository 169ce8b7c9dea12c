"""C{txconsul undo}."""

from random import Random

from tests import new_seeds, slow
from tests.agent.cluster.histories import EVENTS, HistoryTestCase, defaults, intentions
from tests.agent.grpc_services.messages import AUTH_METHOD
from txconsul.cli.commands.history import undo_outcomes
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.history import written_fields


def router(*routes):
    """Return a router with a route for each pair of a path and a credential."""
    matches = [{"PathPrefix": path, "Header": [{"Name": "Authorization", "Exact": secret}]} for path, secret in routes]
    return {"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": match}} for match in matches]}


class UndoTestCase(HistoryTestCase):
    def setUp(self):
        self.start(1, 0, kv_events=EVENTS)

    def change(self, path, body=b"", method="PUT"):
        """Make a change, and return its index."""
        self.write(path, body, method=method)
        return self.last("kind=key" if path.startswith(("kv/", "txn")) else "")

    def actions(self, name="db"):
        entry = self.read(f"config/service-intentions/{name}") or {"Sources": []}
        return {source["Name"]: source["Action"] for source in entry["Sources"]}


class EntryTests(UndoTestCase):
    def test_changedSince(self):
        """An entry that has changed since stays, with status 2."""
        self.write("config", defaults("web", "tcp"))
        index = self.change("config", defaults("web", "http"))
        self.write("config", defaults("web", "grpc"))
        self.assertIn('Protocol: "http" -> "grpc"', self.command(2, "undo", index))
        self.assertEqual(self.read("config/service-defaults/web")["Protocol"], "grpc")

    def test_changedMeanwhile(self):
        """A write between the read and the write of an undo stays."""
        index, exchange = self.change("config", defaults("web")), self.exchange

        def interfere(request):
            if request.method == "DELETE":
                self.write("config", defaults("web", "grpc"))
            return exchange(request)

        self.exchange = interfere
        self.command(2, "undo", index)
        self.assertEqual(self.read("config/service-defaults/web")["Protocol"], "grpc")

    def test_dryRunNeedsWrite(self):
        """A dry run by a token that may only read the object shows none of its contents."""
        index = self.change("config", defaults("web", Meta={"note": "hunter2"}))
        reader = self.token_with('service "web" { policy = "read" }')
        self.assertNotIn("hunter2", self.command(1, "undo", "-dry-run", index, token=reader))

    def test_dryRunConflict(self):
        """A dry run fails if the servers would refuse the write."""
        index = self.change("config", defaults("web"))
        self.write("config", router(("/a", "s")))
        self.assertIn("does not permit advanced routing", self.command(1, "undo", "-dry-run", index))

    def test_untouchedSecret(self):
        """A route that was put before one with a credential is removed, and the other keeps its credential."""
        self.write("config", defaults("web"))
        self.write("config", router(("/a", "first")))
        expected = self.read("config/service-router/web")["Routes"]
        self.command(0, "undo", self.change("config", router(("/b", "second"), ("/a", "first"))))
        self.assertEqual(self.read("config/service-router/web")["Routes"], expected)

    def test_replacedSecret(self):
        """A change that has replaced a secret is not undone, although both states look the same."""
        self.write("config", defaults("web", Meta={"password": "a"}))
        self.assertIn("secret", self.command(1, "undo", self.change("config", defaults("web", Meta={"password": "b"}))))

    def test_laterSecret(self):
        """An entry whose secret was replaced after its creation is not deleted."""
        index = self.change("config", defaults("web", Meta={"password": "a"}))
        self.write("config", defaults("web", Meta={"password": "b"}))
        self.command(2, "undo", index)

    def test_set(self):
        """The undo of an object of a set warns that the next C{apply} stops, but only if the files differ."""
        self.patch(undo_outcomes, "find_sets", lambda client, kind, objects: ["shop"])
        for index in self.change("config", defaults("web")), self.change("kv/a"):
            self.assertRegex(
                self.command(0, "undo", index), '"shop".*If the result differs.*"txconsul apply" will stop'
            )


class RestoreTests(UndoTestCase):
    def setUp(self):
        super().setUp()
        self.write("config", intentions("db", web="deny"))
        self.before = self.ask("GET", "snapshot").body
        self.write("config", intentions("db", web="allow"))
        self.repair = self.change("config", intentions("db", web="deny"))
        self.after = self.ask("GET", "snapshot").body

    def test_takenBack(self):
        """An undo does not bring back a state that a restore has discarded."""
        self.write("snapshot", self.before)
        self.assertIn("a restore has already taken it back", self.command(1, "undo", self.repair))

    def test_inSnapshot(self):
        """A change that the restored snapshot has can be undone."""
        self.write("snapshot", self.after)
        self.command(0, "undo", self.repair)
        self.assertEqual(self.actions(), {"web": "allow"})

    def test_broughtBack(self):
        """A change that a second restore has brought back can be undone."""
        self.write("snapshot", self.before)
        self.write("snapshot", self.after)
        self.command(0, "undo", self.repair)
        self.assertEqual(self.actions(), {"web": "allow"})


class IntentionTests(UndoTestCase):
    def test_otherSourcesStay(self):
        """Later changes of other sources neither block an undo nor are lost."""
        created = self.change("config", intentions("db", web="deny"))
        updated = self.change("config", intentions("db", web="allow"))
        self.write("config", intentions("db", web="allow", api="allow"))
        self.command(0, "undo", updated)
        self.assertEqual(self.actions(), {"web": "deny", "api": "allow"})
        self.command(0, "undo", created)
        self.assertEqual(self.actions(), {"api": "allow"})

    def test_otherFields(self):
        """Deleted intentions do not return into an entry with other settings, which would apply to them."""
        self.write("config", intentions("db", web="allow") | {"Meta": {"a": "1"}})
        deleted = self.change("config/service-intentions/db", method="DELETE")
        self.write("config", intentions("db", api="allow"))
        self.command(2, "undo", deleted)

    def test_besideID(self):
        """An intention without an ID returns beside one that has got an ID since."""
        self.write("config", intentions("db", web="deny"))
        deleted = self.change("config/service-intentions/db", method="DELETE")
        self.write(
            "connect/intentions", {"SourceName": "api", "DestinationName": "db", "Action": "allow"}, method="POST"
        )
        self.command(0, "undo", deleted)
        self.assertEqual(self.actions(), {"web": "deny", "api": "allow"})

    def test_withID(self):
        """After the undo of an intention with an ID, such intentions can still be created for its destination."""
        body = {"SourceName": "web", "DestinationName": "db", "Action": "allow"}
        id = self.write("connect/intentions", body, method="POST")["ID"]
        self.command(0, "undo", self.change(f"connect/intentions/{id}", body | {"SourceName": "api"}))
        self.write("connect/intentions", body | {"SourceName": "other"}, method="POST")
        self.assertEqual(self.read(f"connect/intentions/{id}")["SourceName"], "web")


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
        for path, body in (writes | {f"acl/token/{token['AccessorID']}": token}).items():
            self.assertNotEqual(self.ask("PUT", path, body).status, 200)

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
        for index in indexes:
            self.assertIn("cannot be undone", self.command(1, "undo", index))


class KeyTests(UndoTestCase):
    def setUp(self):
        super().setUp()
        for key in "ab":
            self.write(f"kv/{key}", key)
        self.deletion = self.change("kv/?recurse", method="DELETE")

    def test_changedSince(self):
        """No key of a write comes back if one has changed since."""
        self.write("kv/b", b"new")
        self.command(2, "undo", self.deletion)
        self.assertEqual(self.read("kv/?keys"), ["b"])

    def test_permissionForAll(self):
        """No key comes back if the token may not write one of them, or read it."""
        for other in ("read", "deny"):
            token = self.token_with(f'key "a" {{ policy = "write" }} key "b" {{ policy = "{other}" }}')
            self.command(1, "undo", self.deletion, token=token)
        self.assertEqual(self.read("kv/?keys"), [])

    def test_lock(self):
        """A key that was locked does not come back."""
        self.write(f"kv/lock?acquire={self.write('session/create', {})['ID']}")
        self.assertIn("Locked: lock", self.command(1, "undo", self.change("kv/lock", method="DELETE")))

    def test_many(self):
        """The keys of a large tree come back, also those whose names are not UTF-8."""
        for number in range(70):
            self.write(f"kv/shop/{number}", str(number))
        self.write("kv/shop/%FF", b"raw")
        self.command(0, "undo", self.change("kv/shop/?recurse", method="DELETE"))
        self.assertEqual((len(self.read("kv/shop/?keys")), self.ask("GET", "kv/shop/%FF?raw").body), (71, b"raw"))


@slow
class RandomTests(UndoTestCase):
    def state(self):
        """Return all objects, without what servers set and the order of links and sources."""
        lists = {kind: f"config/{kind}" for kind in KINDS} | {"key": "kv/?recurse", "token": "acl/tokens"}
        lists |= {"role": "acl/roles", "binding-rule": "acl/binding-rules", "auth-method": "acl/auth-methods"}
        objects = [written_fields(kind, one) for kind, path in lists.items() for one in self.read(path) or ()]
        objects += [written_fields("policy", self.read(f"acl/policy/{one['ID']}")) for one in self.read("acl/policies")]
        for one in objects:
            for name in {"Policies", "Roles", "Sources"} & one.keys():
                one[name] = sorted(repr(sorted((item | {"LegacyID": ""}).items())) for item in one[name])
        return objects

    def random_request(self, rng):
        """Return the method, the path and the body of a write that can be undone, or that is refused."""
        name, action, number = rng.choice("abc"), rng.choice(("allow", "deny")), rng.randrange(3)
        lists = {"policy": "policies", "role": "roles", "token": "tokens", "binding-rule": "binding-rules"}
        ids = {
            kind: [
                one.get("ID") or one["AccessorID"]
                for one in self.read(f"acl/{path}")
                if "Manage" not in one["Description"]
            ]
            for kind, path in lists.items()
        }
        some = {kind: [{"ID": id} for id in ids[kind] if rng.random() < 0.5] for kind in ("policy", "role")}
        bodies = {
            "policy": {"Name": name, "Rules": f'key "{number}" {{ policy = "read" }}' * number},
            "role": {"Name": name, "Policies": some["policy"], "Description": "d" * number},
            "token": {"Policies": some["policy"], "Roles": some["role"], "Name": "n" * number, "Description": name},
            "binding-rule": {"AuthMethod": "pods", "BindType": "role", "BindName": name, "Description": "d" * number},
        }
        kind = rng.choice([*bodies])
        existing, exact = rng.choice(ids[kind] or ["none"]), f"connect/intentions/exact?source={name}&destination=db"
        with_id = {"SourceName": name, "DestinationName": "old", "Action": action}
        id = rng.choice([one["ID"] for one in self.read("connect/intentions") if one.get("ID")] or ["none"])
        verbs = [
            {"KV": {"Verb": rng.choice(("set", "delete")), "Key": rng.choice("abc"), "Value": "eA=="}} for _ in "123"
        ]
        return rng.choice(
            [
                *[("PUT", f"acl/{kind}", bodies[kind]), ("PUT", f"acl/{kind}/{existing}", bodies[kind])] * 3,
                *[("DELETE", f"acl/{kind}/{existing}", b"")] * (0 if kind == "token" else 3),
                ("PUT", "acl/auth-method/pods", AUTH_METHOD | {"Description": name}),
                ("PUT", "config", defaults(name, rng.choice(("tcp", "http")), Meta={"n": "n" * number})),
                ("PUT", "config", defaults("secret", rng.choice(("tcp", "http")), Meta={"password": "same"})),
                (
                    "PUT",
                    "config",
                    {
                        "Kind": "service-splitter",
                        "Name": name,
                        "Splits": [{"Weight": 33.33}, {"Weight": 66.67, "Service": "a"}],
                    },
                ),
                ("PUT", "config", {"Kind": "proxy-defaults", "Name": "global", "Config": {name: number / 2}}),
                ("PUT", "config", {"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": bool(number)}),
                ("DELETE", f"config/{rng.choice(('service-defaults', 'service-splitter'))}/{name}", b""),
                ("PUT", "config", intentions("db", **{name: action, "*": "deny"}) | {"Meta": {"n": "n" * number}}),
                *[("PUT", exact, {"Action": action}), ("DELETE", exact, b"")] * 2,
                ("DELETE", f"config/service-intentions/{rng.choice(('db', 'old'))}", b""),
                *[("POST", "connect/intentions", with_id), ("PUT", f"connect/intentions/{id}", with_id)] * 2,
                ("DELETE", f"connect/intentions/{id}", b""),
                *[("PUT", f"kv/{name}?flags={number}", "v" * rng.randrange(3)), ("PUT", "txn", verbs)] * 2,
                ("DELETE", rng.choice((f"kv/{name}", "kv/?recurse")), b""),
            ]
        )

    def test_reverse(self):
        """Undoing random changes in reverse order brings the first state back."""
        self.write("acl/auth-method", AUTH_METHOD)
        for seed in new_seeds(4):
            rng = Random(seed)
            for _ in range(30):
                self.ask(*self.random_request(rng))
            first, start = self.state(), self.change("kv/start", str(seed))
            for _ in range(60):
                self.ask(*self.random_request(rng))
            rows = self.rows(f"after={start}&limit=0") + self.rows(f"kind=key&after={start - 1}&limit=0")
            for index in sorted({row["Index"] for row in rows}, reverse=True):
                self.command(0, "undo", index)
            self.assertEqual(self.state(), first, f"seed {seed}")
