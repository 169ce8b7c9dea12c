"""A secondary datacenter that gets its replication token after it has joined."""

from tests import slow
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from txconsul.leader.replicator import PAUSE_SECONDS, Replicator
from txconsul.testing import MemoryCluster

INTENTION = "connect/intentions/exact?source=shop&destination=db"
#: Shorter than any pause after an error.
AT_ONCE_SECONDS = PAUSE_SECONDS / 4


@slow
class LateTokenTests(LoggingTestCase):
    """The primary has an intention, a role and a key. The secondary has joined without a replication token."""

    def setUp(self):
        super().setUp()
        keys = {"primary_datacenter": "dc1", "acl": acl(enable_token_replication=True)}
        cluster = self.cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration=keys)
        self.primary, self.secondary = cluster["server1"], cluster["dc2-server1"]
        self.secondary.configuration |= {
            "acl": {**keys["acl"], "tokens": {"agent": ROOT}},
            "kv_replication": [{"prefix": "shared/", "source_datacenter": "dc1"}],
        }
        self.addCleanup(cluster.start().stop)
        for path, body in (INTENTION, {"Action": "deny"}), ("acl/role", {"Name": "shop"}), ("kv/shared/a", b"1"):
            self.assertEqual(ask(self.primary, "PUT", path, body).status, 200)
        cluster.advance(15)

    def set_token(self, secret):
        self.assertEqual(ask(self.secondary, "PUT", "agent/token/replication", {"Token": secret}).status, 200)

    def copies(self):
        """Return the statuses of reading the primary's objects in the secondary."""
        return [ask(self.secondary, "GET", path).status for path in (INTENTION, "acl/role/name/shop", "kv/shared/a")]

    def successes(self):
        """Return for each replication whether it has ever succeeded."""
        jobs = [job.status(0) for duty in self.replications() for job in duty.jobs]
        return {job.subject: bool(job.last_success) for job in jobs}

    def replications(self):
        return self.secondary.agent.server.duties.sources.of("dc1").replications

    def check_promotion(self):
        return ask(self.secondary, "GET", "txconsul/promotion").json()

    def test_noSuccessWithoutToken(self):
        """No round without a token counts as a success, although the primary responds to it."""
        self.assertEqual(set(self.successes().values()), {False})

    def test_firstToken(self):
        """The first token lets each replication succeed at once."""
        self.set_token(ROOT)
        self.cluster.advance(AT_ONCE_SECONDS)
        self.assertEqual((self.copies(), set(self.successes().values())), ([200] * 3, {True}))

    def test_readyForPromotion(self):
        """The secondary is ready for promotion at once with its token, which includes the mesh's root certificate."""
        self.assertFalse(self.check_promotion()["Ready"])
        self.set_token(ROOT)
        self.cluster.advance(AT_ONCE_SECONDS)
        check = self.check_promotion()
        self.assertTrue(check["Ready"], check)

    def test_replacedToken(self):
        """A token that replaces a wrong one ends the pauses after the errors."""
        self.set_token("11111111-2222-3333-4444-555555555555")
        self.cluster.advance(20)
        self.set_token(ROOT)
        self.cluster.advance(AT_ONCE_SECONDS)
        self.assertEqual(set(self.successes().values()), {True})

    def test_storedSuccesses(self):
        """A secondary that restarts without its token after the loss of the primary is still ready for promotion."""
        self.set_token(ROOT)
        self.cluster.advance(5)
        self.primary.kill()
        self.secondary.kill()
        self.secondary.start()
        self.cluster.advance(30)
        check = self.check_promotion()
        self.assertTrue(check["Ready"], check)

    def test_writingRound(self):
        """
        If the replication token changes while config entries are being copied, the next round starts only after all 31
        entries are stored.
        """
        for number in range(30):
            ask(self.primary, "PUT", "config", {"Kind": "service-defaults", "Name": f"web{number}"})
        other = ask(self.primary, "PUT", "acl/token", {"Policies": [{"Name": "global-management"}]}).json()["SecretID"]
        entries, copy, stored_at_start = self.secondary.agent.server.store.config_entries, Replicator.copy, []

        def record_round(replicator, min_index):
            if replicator.subject == "config entries" and not min_index:
                stored_at_start.append(len([*entries.list()]))
            return copy(replicator, min_index)

        self.patch(Replicator, "copy", record_round)
        self.set_token(ROOT)
        self.cluster.until(lambda: any(entries.list()))
        self.secondary.agent.tokens.set("replication", other)
        self.cluster.advance(PAUSE_SECONDS)
        self.assertEqual(stored_at_start, [0, 31])
