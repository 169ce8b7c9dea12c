"""
Random sequences of sets, of runs that are cut off, and of changes by hand.

After each set, the cluster equals the files, and a second run writes nothing. No run undoes a change by hand.
"""

from base64 import b64decode
from pathlib import PurePath
from random import Random

from tests import seeds, slow
from tests.cli.commands.apply.set_case import (
    SetTestCase,
    defaults,
    entries,
    intentions,
    method,
    reads,
    resolver,
    splitter,
)

NAMES = ("a", "b", "c")
PRUNE = ("-prune", "-allow-mass-delete")
#: The field that the sets vary, for each kind of their entries.
FIELDS = {"defaults": "Protocol", "resolver": "Subsets", "splitter": "Splits", "intentions": "Sources"}
READ_PATHS = {
    "config": "config",
    "policies": "acl/policy/name",
    "roles": "acl/role/name",
    "auth-methods": "acl/auth-method",
}
BY_HAND = {
    "Protocol": "http2",
    "Subsets": {name: {"OnlyPassing": True} for name in ("v1", "v2", "v3", "hand")},
    "Splits": [{"Weight": 99, "ServiceSubset": "v1"}, {"Weight": 1}],
    "Sources": [{"Name": "hand", "Action": "deny"}],
    "Rules": reads("hand/"),
    "DisplayName": "hand",
    "Policies": [{"Name": "global-management"}],
}


def random_set(random):
    """Return the files of a set that an empty cluster accepts."""

    def some(names=NAMES, least=0):
        return random.sample(names, random.randint(least, len(names)))

    policies = some()
    files = {f"policies/{name}.hcl": "".join(map(reads, some())) for name in policies}
    roles = some()
    files |= {f"roles/{name}.json": {"Policies": some(policies)} for name in roles}
    files |= {f"auth-methods/{name}.json": method(*some(roles), DisplayName=random.choice("xy")) for name in some("mn")}
    files |= {f"keys/{name}": random.randbytes(random.randrange(2)) for name in some(("a", "A", "b/c"))}
    for name in some():
        protocol = random.choice(("tcp", "http", "grpc"))
        subsets = ["v1", *some(("v2", "v3"))]
        listed = [defaults(name, protocol), resolver(name, *subsets), splitter(name, "v1", *subsets[1:2])]
        files |= entries(*listed[: random.randint(1, 2 if protocol == "tcp" else 3)])
    for name in some(("*", "a", "b")):
        files |= entries(intentions(name, **{one: random.choice(("allow", "deny")) for one in some(least=1)}))
    return files


def entry_summary(entry):
    value = entry[FIELDS[entry["Kind"].removeprefix("service-")]]
    if isinstance(value, list):
        return [(one.get("ServiceSubset"), one.get("Weight"), one.get("Name"), one.get("Action")) for one in value]
    return value


def summary(path, data):
    """Return what is compared of a file."""
    if path.startswith("roles/"):
        return sorted(data["Policies"])
    if path.startswith("auth-methods/"):
        return data["DisplayName"], sorted(one["BindName"] for one in data["BindingRules"])
    return entry_summary(data) if path.startswith("config/") else data


def summaries(files):
    return {path: summary(path, data) for path, data in files.items()}


def edited(stored, keeps_mark):
    """Return an object with content that no set has."""
    if isinstance(stored, bytes):
        return stored + b"by hand"
    stored = {name: value for name, value in stored.items() if keeps_mark or name not in ("Meta", "Description")}
    field = next((field for field in BY_HAND if field in stored), "Policies")
    return stored | {field: BY_HAND[field]}


@slow
class RandomSetTests(SetTestCase):
    def stored(self):
        """Return the summaries of the cluster's objects by their files, without the code that is tested."""
        files = entries(*self.get("config/"))
        for stub in self.get("acl/policies"):
            if "global" not in stub["Name"]:
                files[f"policies/{stub['Name']}.hcl"] = self.get(f"acl/policy/{stub['ID']}")["Rules"]
        for role in self.get("acl/roles"):
            files[f"roles/{role['Name']}.json"] = {"Policies": [one["Name"] for one in role.get("Policies", ())]}
        for stub in self.get("acl/auth-methods"):
            rules = self.get(f"acl/binding-rules?authmethod={stub['Name']}")
            files[f"auth-methods/{stub['Name']}.json"] = stub | {"BindingRules": rules}
        for key in self.get("kv/shop/?recurse") or ():
            files[key["Key"].replace("shop/", "keys/")] = b64decode(key["Value"] or "")
        return summaries(files)

    def cut_run(self, random, files):
        """Apply a set in a run that fails at some write, or is killed. Return the files with an unknown outcome."""
        before, wanted = self.stored(), summaries(files)
        changing = {path for path in before | wanted if before.get(path) != wanted.get(path)}
        if random.random() < 0.4:
            self.kill_after(random.randrange(25), files, *PRUNE)
            return changing
        random.choice((self.cut_off_after, self.lose_response))(random.randrange(25))
        error = self.command("apply", *PRUNE, self.folder(files)).err
        self.reconnect()
        if "the record" in error:
            return changing
        return {path for path in changing if path.startswith("keys/") or f" {PurePath(path).stem}: " in error}

    def read(self, path):
        """Return the API's form of the object of a file; None if it is missing."""
        folder, _, name = path.partition("/")
        if folder == "keys":
            return self.value(f"shop/{name}") if self.get(f"kv/shop/{name}") else None
        return self.get(f"{READ_PATHS[folder]}/{name.rpartition('.')[0]}")

    def write(self, path, data):
        """Write the API's form of an object by hand, or delete it if that is None. The server may refuse."""
        folder, _, name = path.partition("/")
        target = f"kv/shop/{name}" if folder == "keys" else f"{READ_PATHS[folder]}/{name.rpartition('.')[0]}"
        if folder in ("policies", "roles"):
            id = (self.read(path) or {}).get("ID", "")
            target, data = f"{target.partition('/name')[0]}/{id}".rstrip("/"), data and data | {"ID": id}
        self.ask("DELETE" if data is None else "PUT", "config" if data and folder == "config" else target, data or b"")

    def by_hand(self, random, earlier, unsure):
        """
        Change, delete or roll back an object.

        @param earlier: former states of objects, with their marks.
        @param unsure: the files of pending objects. It is a known limit that only new content is noticed in those.
        """
        action = random.choice(("change", "delete", "roll back"))
        states = [(path, data) for path, data in earlier if action == "roll back" and path not in unsure]
        if states:
            self.write(*random.choice(states))
        elif paths := sorted(self.stored().keys() - (unsure if action == "delete" else set())):
            path = random.choice(paths)
            self.write(path, None if action == "delete" else edited(self.read(path), random.random() < 0.5))

    def test_changesByHand(self):
        """No run without C{-adopt=} undoes a change by hand, and a set that agrees with it is accepted."""
        refusals = 0
        for seed in seeds("sets by hand", 12):
            random, earlier = Random(seed), []
            for _ in range(4):
                files = random_set(random)
                self.apply(files, *PRUNE)
                states = [(path, self.read(path)) for path in files]
                other = random_set(random)
                unsure = self.cut_run(random, other) if random.random() < 0.6 else set()
                before = self.stored()
                self.by_hand(random, earlier, unsure)
                earlier += states
                after = self.stored()
                changed = {path for path in before | after if before.get(path) != after.get(path)}
                for next_files in (files, other):
                    status = self.command("apply", *PRUNE, self.folder(next_files)).status
                    refusals += status
                    self.assertEqual(
                        *({path: one.get(path) for path in changed} for one in (self.stored(), after)), seed
                    )
                    if not status:
                        break
                exported = self.mktemp()
                self.command("export", "-set=shop", "-key-prefix=shop/", exported)
                outcome = self.command("apply", "-adopt", exported)
                self.assertEqual(outcome.status, 0, f"seed {seed}: {outcome.err}")
            self.apply({}, *PRUNE)
        self.assertGreater(refusals, 0)

    def test_sequences(self):
        """Each set is reached, also if a run with it or with another set was cut off before."""
        for seed in seeds("sets", 20, sample=1):
            random = Random(seed)
            for _ in range(5):
                files = random_set(random)
                if random.random() < 0.6:
                    self.cut_run(random, random.choice((files, random_set(random))))
                outcome = self.command("apply", *PRUNE, self.folder(files))
                self.assertEqual(outcome.status, 0, f"seed {seed}: {outcome.err}")
                self.assertEqual(self.stored(), summaries(files), seed)
                self.assertSettled(files)
            self.apply({}, *PRUNE)
