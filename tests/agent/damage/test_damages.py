"""A missing, damaged or foreign file may stop an agent, but does not open it or erase its data without a warning."""

from pathlib import Path
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import SEED_BASE, long_search, slow, tries
from tests.agent.damage.damages import KINDS, REFUSES, RUNS, WARNS, Damage, Experiment, Wrong
from tests.agent.damage.deployments import ALONE, AUTO_ENCRYPT, BY_HAND, INVITATION, SECONDARY, THREE
from tests.agent.damage.disk_agents import without_threads

#: In C{tox -e search}, all damages are tried.
TRIES_ALL = tries(10) >= 100
#: Damages that have once ended wrongly, with their results. The other kinds of clusters are only in long searches.
KNOWN = {
    (INVITATION, ALONE): {
        ("server", "data/secure/agent.json", "delete"): REFUSES,
        ("server", "data/secure", "delete"): REFUSES,
        ("server", "data/raft", "older"): REFUSES,
        ("server", "data/raft/snapshots", "cluster"): REFUSES,
        ("client", "data/node-id", "delete"): RUNS,
        ("client", "data/cache", "cluster"): RUNS,
        ("client", "inputs/invitation", "cluster"): WARNS,
    },
    (BY_HAND, THREE): {
        ("server", "inputs/config/acl.hcl", "empty"): WARNS,
        ("server", "inputs/config/acl.hcl", "cluster"): WARNS,
        ("server", "inputs/config/agent.hcl", "delete"): WARNS,
        ("server", "data/serf/remote.keyring", "halve"): REFUSES,
        ("client", "inputs/config/acl.hcl", "delete"): WARNS,
    },
    (AUTO_ENCRYPT, SECONDARY): {
        ("server", "inputs/config/tls.hcl", "delete"): WARNS,
        ("server", "data/raft", "delete"): WARNS,
        ("client", "inputs/ca_file", "cluster"): WARNS,
    },
}


@slow
class DamageTests(SynchronousTestCase):
    """One test for each way of protection in each layout."""

    def check(self, kind):
        self.enterContext(without_threads())
        experiment, wrong = Experiment(Path(self.mktemp()).absolute(), kind), []
        self.addCleanup(experiment.delete)
        for role in ("server", "client"):
            self.assertEqual(experiment.run(None, role), RUNS)
        for damage, result in KNOWN.get(kind, {}).items():
            self.assertEqual(experiment.run(Damage(*damage)), result, damage)
        damages = [*experiment.damages()]
        for damage in damages if TRIES_ALL else Random(f"{SEED_BASE} {kind}").sample(damages, tries(15)):
            try:
                experiment.run(damage)
            except Wrong as error:
                wrong.append(f"{' '.join((*kind, *damage))}: {error}")
        self.assertFalse(wrong, "\n".join(wrong))


for _kind in KINDS:

    def _test(self, kind=_kind):
        self.check(kind)

    setattr(DamageTests, f"test_{'_'.join(_kind)}", _test if _kind in KNOWN else long_search(_test))
