"""After each of a random sequence of sets, the cluster equals the files, and a second run writes nothing."""

from base64 import b64decode
from random import Random

from tests import seeds, slow
from tests.cli.commands.sets.set_case import (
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
        for key in self.get("kv/?recurse") or ():
            files[key["Key"].replace("shop/", "keys/")] = b64decode(key["Value"] or "")
        return {path: summary(path, data) for path, data in files.items()}

    def test_sequences(self):
        """Each set is reached, also if a run with it or with another set was cut off before."""
        for seed in seeds("sets", 20):
            random = Random(seed)
            for _ in range(5):
                files = random_set(random)
                if random.random() < 0.6:
                    self.cut_off_after(random.randrange(15))
                    self.command("apply", *PRUNE, self.folder(random.choice((files, random_set(random)))))
                    self.before_write = lambda number: None
                outcome = self.command("apply", *PRUNE, self.folder(files))
                self.assertEqual(outcome.status, 0, f"seed {seed}: {outcome.err}")
                self.assertEqual(self.stored(), {path: summary(path, data) for path, data in files.items()}, seed)
                self.assertSettled(files)
            self.apply({}, *PRUNE)
