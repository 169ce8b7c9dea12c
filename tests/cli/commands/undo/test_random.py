"""Random changes are undone."""

import json
from collections import Counter
from random import Random

from tests import new_seeds, slow
from tests.agent.cluster.histories import defaults, intentions
from tests.agent.grpc_services.calling import ROOT
from tests.agent.grpc_services.messages import AUTH_METHOD
from tests.cli.commands.apply.set_case import reads
from tests.cli.commands.undo.undo_case import UndoTestCase
from tests.cli.invoking import invoke
from txconsul.cli.commands.apply.marks import take_mark
from txconsul.records.codec.json import encode
from txconsul.records.history import written_fields


@slow
class RandomTests(UndoTestCase):
    def state(self):
        """
        Return the objects of the server's tables by their kinds and IDs, so with their links to deleted objects.

        Each intention is an object. What servers set, the order of links, and sets' marks and records are left out.
        """
        tables, objects = self.leader.agent.server.store.tables, {}
        acl = tables.acl
        for table in tables.config_entries, acl.policies, acl.roles, acl.tokens, acl.binding_rules, acl.auth_methods:
            for record in table.rows.values():
                kind = getattr(record, "KIND", type(record).__name__)
                fields = take_mark(written_fields(kind, json.loads(encode(record))))[0]
                id = fields.get("ID") or fields.get("AccessorID") or fields.get("Name")
                for source in fields.pop("Sources", ()):
                    objects["intention", id, source["Name"]] = source | {"LegacyID": ""}
                links = {name: {link["ID"] for link in fields[name]} for name in {"Policies", "Roles"} & fields.keys()}
                objects[kind, id] = fields | links
        keys = [one for one in self.read("kv/?recurse") or () if not one["Key"].startswith("txconsul/")]
        return objects | {("key", one["Key"]): (one["Value"], one["Flags"]) for one in keys}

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
        with_id = {"SourceName": name, "DestinationName": "old", "Action": action, "Meta": {"n": str(number)}}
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

    def random_files(self, rng):
        """Return the files of a set, with objects that the random requests write too."""
        actions = {name: rng.choice(("allow", "deny")) for name in "abc" if rng.random() < 0.8}
        files = {
            "policies/a.hcl": reads(rng.choice("12")),
            "roles/a.json": {"Description": rng.choice("12")},
            "config/a.json": defaults("a", rng.choice(("http", "grpc"))),
            "config/db.json": intentions("db", **actions, **{"*": "deny"}),
            **{f"keys/{name}": rng.choice("12") for name in "ab"},
        }
        return {path: data for path, data in files.items() if rng.random() < 0.8}

    def status(self, *words):
        return invoke(*map(str, words), agent=self, environment={"CONSUL_HTTP_TOKEN": ROOT}).status

    def noting(self, write, *arguments):
        """Make a request. If that is a change, note under its index what its objects were."""
        old, last = self.state(), self.leader.agent.server.consensus.applied_index
        response = write(*arguments)
        if (index := self.leader.agent.server.consensus.applied_index) > last:
            new = self.state()
            if changed := {id: old.get(id) for id in old | new if old.get(id) != new.get(id)}:
                self.former[index] = changed
        return response

    def grant_and_delete(self, rng):
        """Give a new policy to a token or a role, and delete that policy, as in an emergency."""
        policy = self.noting(self.write, "acl/policy", {"Name": f"wrong{len(self.former)}"})["ID"]
        holders = [("role", one) for one in self.read("acl/roles")]
        holders += [("token", one) for one in self.read("acl/tokens") if "Manage" not in one["Description"]]
        kind, holder = rng.choice(holders)
        granted = holder | {"Policies": [*(holder.get("Policies") or ()), {"ID": policy}]}
        self.noting(self.write, f"acl/{kind}/{holder.get('ID') or holder['AccessorID']}", granted)
        self.noting(self.delete, f"acl/policy/{policy}")

    def check_undo(self, index, seed):
        """Undo a change, check its effect, and return the status."""
        old, predicted = self.state(), self.status("undo", "-dry-run", index)
        status = self.status("undo", index)
        expected, new = old | (self.former[index] if status == 0 else {}), self.state()
        # An entry of intentions comes and goes with its sources, which later changes may have added or removed.
        ids = [id for id in expected | new if id[0] != "service-intentions" or (expected.get(id) and new.get(id))]
        wrong = {id: (new.get(id), expected.get(id)) for id in ids if new.get(id) != expected.get(id)}
        self.assertEqual((status, wrong), (predicted, {}), f"seed {seed}, change {index}")
        return status

    def test_outOfOrder(self):
        """
        Status 0 means that a change's objects are as before it, in any order of undos, deletions of policies and runs
        of C{apply}. Nothing else changes, and a dry run has the same status.
        """
        self.write("acl/auth-method", AUTH_METHOD)
        self.former, statuses, exchange = {}, Counter(), self.exchange
        self.exchange = lambda one: exchange(one) if one.method == "GET" else self.noting(exchange, one)
        for seed in new_seeds(3):
            rng = Random(seed)
            for _ in range(100):
                if (chance := rng.random()) < 0.05:
                    self.status("apply", "-adopt=all", "-prune", self.folder(self.random_files(rng)))
                elif chance < 0.15:
                    self.grant_and_delete(rng)
                elif chance < 0.6 or not self.former:
                    self.noting(self.ask, *self.random_request(rng))
                else:
                    statuses[self.check_undo(rng.choice([*self.former][-15:]), seed)] += 1
        self.assertGreater(statuses[0], statuses.total() / 3)
