"""What the first server writes when it leads."""

from tests import slow
from tests.leader.secure.applicants import SecuredClusterTestCase, state_of
from txconsul.leader.secure.founding import FoundingDuty
from txconsul.testing import MemoryCluster


@slow
class FoundingTests(SecuredClusterTestCase):
    def test_crashAtEachStep(self):
        """
        A secured cluster's first server that is killed after each step of its founding still completes it, with each
        token once and a working management token.
        """
        self.cluster = cluster = MemoryCluster(secure=True)
        self.addCleanup(cluster.stop)
        (founder,) = cluster.servers
        for _ in range(20):
            founder.start()
            cluster.until(lambda: founder.agent is not None and founder.agent.context.status.is_leader)
            context = founder.agent.context
            before = self.progress(context.store)
            cluster.until(
                lambda c=context, b=before: self.progress(c.store) != b or "management.token" in founder.files
            )
            if "management.token" in founder.files:
                break
            founder.kill()
        self.assertGreater(founder.runs, 4)
        self.assertEqual(self.ask("PUT", "invitation").status, 200)
        self.assertEqual(
            sorted(token["Description"] for token in self.ask("GET", "acl/tokens").json()),
            [
                *("Agent server1", "Anonymous Token", "DNS between datacenters", "DNS of agent server1"),
                *("Initial Management Token", "Replication between datacenters"),
            ],
        )
        self.assertEqual([*state_of(founder).servers], ["server1"])

    def progress(self, store):
        tables = store.tables
        return len(tables.acl.tokens), len(tables.acl.policies), len(tables.metadata)

    def test_noBootstrapBefore(self):
        """A request that waits for the first leader gets no management token, also if the founding is slow."""
        self.cluster = cluster = MemoryCluster(secure=True)
        self.addCleanup(cluster.stop)
        (founder,) = cluster.servers
        self.patch(FoundingDuty, "_check", lambda duty: None)
        founder.start()
        cluster.advance(15)
        response = self.ask("PUT", "acl/bootstrap", token="")
        self.assertEqual(response.status, 403)
        self.assertIn("management.token", response.text)
