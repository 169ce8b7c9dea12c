"""No sequence of saves, deletions and restores brings back a deleted token with C{acl:write}."""

from random import Random

from tests import SEED_BASE, slow, tries
from tests.agent.cluster.connected import Connected
from tests.agent.secure.operator_steps import OneServerTestCase
from tests.cli.invoking import invoke
from txconsul.leader.secure.restored_tokens import DROPPED_RIGHTS, LEFT_OUT, REGAINED

#: The ways in which a token gets C{acl:write}, and one without it.
RIGHTS = (
    {"Policies": [{"Name": "global-management"}]},
    {"Policies": [{"Name": "deploy"}]},
    {"Policies": [], "Roles": [{"Name": "deployers"}]},
    {"Policies": [], "TemplatedPolicies": [{"TemplateName": "builtin/nomad-server"}]},
    {"Policies": [{"Name": "builtin/global-read-only"}]},
)
NO_LINKS = {"Roles": [], "TemplatedPolicies": []}


@slow
class SequenceTests(OneServerTestCase):
    def setUp(self):
        super().setUp()
        self.call("PUT", "acl/policy", {"Name": "deploy", "Rules": '{"\\u0061cl": "write"}'})
        self.call("PUT", "acl/role", {"Name": "deployers", "Policies": [{"Name": "deploy"}]})

    def writers(self, secrets):
        """Return those of some tokens that have C{acl:write}."""
        question, headers = [{"Resource": "acl", "Access": "write"}], lambda one: {"X-Consul-Token": one}
        responses = {
            one: self.agent.ask("POST", "/v1/internal/acl/authorize", question, headers(one)) for one in secrets
        }
        return {one for one, response in responses.items() if response.status == 200 and response.json()[0]["Allow"]}

    def existing(self, secrets):
        return [one["SecretID"] for one in self.call("GET", "acl/tokens").json() if one["SecretID"] in secrets]

    def change(self, secret, rights):
        present = self.call("GET", "acl/token/self", token=secret).json()
        self.call("PUT", f"acl/token/{present['AccessorID']}", present | NO_LINKS | rights)

    @slow
    def test_anySequence(self):
        """After a restore, exactly the snapshot's tokens with C{acl:write} that were never deleted have it."""
        for seed in range(SEED_BASE, SEED_BASE + tries(10)):
            self.follow(Random(seed), seed)

    def follow(self, random, seed):
        secrets, deleted, saved = set(), set(), [(self.save(), set())]
        for step in random.choices(["create", "change", "delete", "save", "restore"], [3, 2, 2, 3, 3], k=50):
            present = sorted(self.existing(secrets))
            if step == "create":
                secrets.add(self.create(**random.choice(RIGHTS), **random.choice([{}, {"ExpirationTTL": "20h"}])))
            elif step == "change" and (never_deleted := [one for one in present if one not in deleted]):
                self.change(random.choice(never_deleted), random.choice(RIGHTS))
            elif step == "delete" and present:
                self.delete(secret := random.choice(present))
                deleted.add(secret)
            elif step == "save":
                saved.append((self.save(), self.writers(present)))
            elif step == "restore":
                before, (archive, writers) = self.writers(present), random.choice(saved)
                notices = self.restore(archive)
                self.assertEqual(self.writers(secrets), writers - deleted, seed)
                regained = writers - deleted - before
                expected = [self.notice(REGAINED, *regained)] if regained else []
                self.assertEqual([one for one in notices if one.startswith(REGAINED)], expected, seed)

    def test_eachKindOfRights(self):
        """A deleted token stays deleted if it has C{acl:write} by any policy, role or template."""
        secrets, archive = [self.create(**rights) for rights in RIGHTS], self.save()
        for secret in secrets:
            self.delete(secret)
        self.restore(archive)
        self.assertEqual(self.existing(secrets), secrets[-1:])

    def test_deniedRights(self):
        """A deleted token comes back if another of its policies denies C{acl}."""
        self.call("PUT", "acl/policy", {"Name": "never", "Rules": 'acl = "deny"'})
        secret, archive = self.create(Policies=[{"Name": "deploy"}, {"Name": "never"}]), self.save()
        self.delete(secret)
        self.restore(archive)
        self.assertEqual(self.existing([secret]), [secret])

    def test_newServer(self):
        """A new server that restores the newest backup and then the one before knows of a narrowed token's deletion."""
        secret, older = self.create(**RIGHTS[1]), self.save()
        self.change(secret, RIGHTS[-1])
        self.delete(secret)
        newest = self.save()
        self.found_again()
        self.restore(newest)
        self.restore(older)
        self.assertEqual(self.existing([secret]), [])

    def test_newServerInAnyOrder(self):
        """A new server learns of such a deletion although it has restored the older backup first."""
        secret, older = self.create(**RIGHTS[1]), self.save()
        self.change(secret, RIGHTS[-1])
        self.delete(secret)
        newest = self.save()
        self.found_again()
        for archive in (older, newest, older):
            self.restore(archive)
        self.assertEqual(self.existing([secret]), [])

    def test_newServerAfterRestore(self):
        """In that order, a token comes back that the lost cluster has only taken away by a restore."""
        first, secret, older = self.save(), self.create(**RIGHTS[1]), self.save()
        self.restore(first)
        newest = self.save()
        self.found_again()
        for archive in (older, newest, older):
            self.restore(archive)
        self.assertEqual(self.existing([secret]), [secret])

    def test_rightsAfterSnapshot(self):
        """A token that had C{acl:write} at its deletion is left out, although the snapshot has it without."""
        secret, archive = self.create(**RIGHTS[-1]), self.save()
        self.change(secret, RIGHTS[1])
        accessor = self.delete(secret)
        self.assertEqual((self.restore(archive), self.existing([secret])), ([f"{LEFT_OUT}: {accessor}"], []))

    def test_grantToAgent(self):
        """An agent's token loses C{acl:write} from after the snapshot, and the notice names it."""
        [secret] = [one["SecretID"] for one in self.call("GET", "acl/tokens").json() if "Agent " in one["Description"]]
        archive = self.save()
        self.call("PUT", "acl/policy", {"Name": "later", "Rules": 'acl = "write"'})
        self.change(secret, {"Policies": [{"Name": "later"}]})
        self.assertEqual(self.restore(archive), [self.notice(DROPPED_RIGHTS, secret)])
        self.assertEqual(self.writers([secret]), set())

    def test_undoWhatWasKept(self):
        """C{undo} takes back the caller's token with its role and its policy, since the restore has not."""
        archive, operator = self.save(), self.token
        self.call("PUT", "acl/policy", {"Name": "later", "Rules": 'acl = "write"'})
        self.call("PUT", "acl/role", {"Name": "later", "Policies": [{"Name": "later"}]})
        self.token = self.create(Policies=[], Roles=[{"Name": "later"}])
        changes = self.call("GET", "txconsul/history?limit=3").json()["Changes"]
        self.restore(archive)
        for change in changes:
            environment = {"CONSUL_HTTP_TOKEN": operator}
            outcome = invoke("undo", str(change["Index"]), agent=Connected(self.agent), environment=environment)
            self.assertEqual(outcome.status, 0, outcome)
        self.assertEqual(self.writers([self.token]), set())
