"""No accepted write stops a server, or makes servers differ; see L{tests.simulation.collisions}."""

from twisted.trial.unittest import SynchronousTestCase

from tests import seeds, slow
from tests.simulation.collisions.run import CONFIGURATION, CollisionRun
from txconsul.records.command import Command
from txconsul.state.commands import COMMANDS
from txconsul.testing import MemoryCluster

#: The commands that the writes need not cause, with the reasons.
NOT_COVERED = {
    Command.ACL_LEGACY: "it is always refused",
    Command.ACL_BOOTSTRAP: "it is accepted once, and stores its token as ACL_TOKEN_SET does",
    Command.TOMBSTONE: "only the leader's timer causes it; tests.state.kv.test_tree_model has it",
    Command.SYSTEM_METADATA: "it stores a text under a key, and the table has no index",
    Command.FEDERATION_STATE: "it stores one row for each datacenter, and the table has no index",
    Command.PEERING_TERMINATE_BY_ID: "it needs a second cluster, and has only an ID that the server chose",
    Command.PEERING_SECRETS_WRITE: "it needs a second cluster; PEERING_WRITE stores secrets in the same way",
    Command.PEERING_TRUST_BUNDLE_WRITE: "it needs a second cluster, and the table has no index",
    Command.PEERING_TRUST_BUNDLE_DELETE: "it needs a second cluster, and the table has no index",
}


@slow
class CollisionTests(SynchronousTestCase):
    def test_seeds(self):
        """
        Random writes with colliding names, followed by the deletion of everything, violate no rule of L{CollisionRun}.
        """
        for seed in seeds("collisions", 50, sample=5):
            with MemoryCluster(seed=seed, configuration=CONFIGURATION) as cluster:
                run = CollisionRun(cluster, self.flushLoggedErrors)
                try:
                    run.write(rounds=4)
                    run.delete_all()
                except Exception as error:
                    raise AssertionError(f"seed {seed}: {error!r}") from error

    def test_commands(self):
        """The writes cause each command that is not listed with a reason."""
        wanted = {*COMMANDS} - {*NOT_COVERED}
        with MemoryCluster(configuration=CONFIGURATION) as cluster:
            run = CollisionRun(cluster, self.flushLoggedErrors)
            run.requests.areas += run.requests.all_areas
            for _ in range(50):
                if wanted - run.commands:
                    run.write(rounds=2)
        self.assertEqual(wanted - run.commands, set())
