"""The exit status of C{connect ca replace-key -distrust} is true, whatever crashes and partitions happen meanwhile."""

from random import Random

from tests import SEED_BASE, long_search, planted_error, slow, tries
from tests.agent.certificates.lockout import LOCK_OUT, ROOT, LockoutTestCase, run_ca
from txconsul.cli.commands.mesh import ca_rotation

#: Seconds after the command's start in which faults begin. Without any, it takes about 45.
FAULT_SECONDS = 55


class FaultyLockoutTestCase(LockoutTestCase):
    """Two datacenters with three servers and two client agents each, and an Envoy at each client agent."""

    def simulate(self, seed):
        """Run the command with random faults, check its status, and return that."""
        random = Random(seed)
        self.start(3, 2, ("dc1", "dc2"), seed=seed)
        cluster = self.cluster
        envoys = [self.sidecar(agent) for agent in cluster.clients]
        stolen = [self.stolen(cluster[name]) for name in ("client1", "dc2-client1")]
        operator = random.choice([*cluster.agents.values()])  # it has no faults, so that the command gets responses
        self.victims = [agent for agent in cluster.agents.values() if agent is not operator]
        faults = [
            cluster.clock.callLater(random.uniform(0, FAULT_SECONDS), self.begin_fault, random)
            for _ in range(random.randint(1, 4))
        ]
        status = run_ca(self, cluster, operator, *LOCK_OUT, "-timeout=70s", token=ROOT).status
        accepted = [envoy.accepts(chain) for envoy in envoys for chain in stolen]
        self.assertFalse(status == 0 and any(accepted), f"seed {seed}: status 0, but an old root is trusted")
        self.end_faults(faults)
        if status == 1:
            accepted += [envoy.accepts(chain) for envoy in envoys for chain in stolen]
            self.assertTrue(all(accepted), f"seed {seed}: status 1, but a root was dropped")
        if status:
            again = run_ca(self, cluster, operator, *(LOCK_OUT if status == 1 else ["distrust"]), token=ROOT)
            self.assertEqual(again.status, 0, (seed, again))
        self.assertEqual({envoy.accepts(chain) for envoy in envoys for chain in stolen}, {False}, seed)
        self.assertEqual({envoy.accepts(other.chain) for envoy in envoys for other in envoys}, {True}, seed)
        for agent in cluster.agents.values():
            agent.kill()
        return status

    def begin_fault(self, random):
        cluster, seconds = self.cluster, random.choice([2, 10, 30, 200])
        leaders = [agent for agent in self.victims if agent.is_up and agent.leads]
        victim = random.choice(random.choice([leaders or self.victims, self.victims]))
        if random.random() < 0.5:
            victim.kill()
            cluster.clock.callLater(seconds, lambda: victim.is_up or victim.start())
        else:
            inside = random.choice([{victim.name}, {name for name in cluster.agents if name.startswith("dc2")}])
            cluster.part(sorted(inside), sorted(cluster.agents.keys() - inside))
            cluster.clock.callLater(seconds, cluster.mend)

    def end_faults(self, faults):
        for fault in faults:
            if fault.active():
                fault.cancel()
        self.cluster.mend()
        for agent in self.victims:
            if not agent.is_up:
                agent.start()
        self.cluster.advance(70)


class LockoutTests(FaultyLockoutTestCase):
    @slow
    def test_sample(self):
        """Status 0 means that no proxy trusts an old root, and 1 that all do. A repeated command finishes the work."""
        self.simulate(SEED_BASE)

    @long_search
    def test_seeds(self):
        """The status is true with many seeds."""
        for seed in range(SEED_BASE, SEED_BASE + tries(20)):
            self.simulate(seed)


@planted_error
class MistakeTests(FaultyLockoutTestCase):
    def test_noConfirmation(self):
        """The simulation reports a command that takes the drop in the primary datacenter for the end."""
        self.patch(ca_rotation._Round, "add", lambda present, progress: None)
        with self.assertRaisesRegex(self.failureException, "status 0, but an old root is trusted"):
            for seed in range(5):
                self.simulate(seed)
