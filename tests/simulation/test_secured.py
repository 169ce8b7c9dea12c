"""Two simulated years of a secured cluster, and planted errors that the rules must find."""

from unittest.mock import patch

from twisted.logger import Logger
from twisted.trial.unittest import SynchronousTestCase

from simulation.pausing import pauses_after_every_step
from simulation.secured import world
from simulation.secured.deployment import DAY
from simulation.seeds import simulate
from tests import SEED_BASE, failed_seeds, long_search, planted_error, slow, tries
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.agent.pools.pools import Pools
from txconsul.agent.secure import secured_agent
from txconsul.agent.secure.trust import Trust
from txconsul.leader.secure import gossip_keys
from txconsul.records.secure.gossip import RingRotation


class SecuredTests(SynchronousTestCase):
    """No rule is violated in any world."""

    @slow
    def test_smallWorld(self):
        """
        A secured cluster with one server and no operator violates no rule in two years, and the rules about recovery,
        requests, renewal and secrets are each checked several times.
        """
        self.patch(world, "OPERATOR_SHARE", 0)
        small = world.SecuredWorld(1, servers=1)
        with pauses_after_every_step():
            small.run()
        for rule in ("cluster_recovers", "requests_succeed", "certificates_are_renewed", "logs_have_no_secrets"):
            self.assertGreater(small.checked[rule], 5, rule)
        self.assertGreater(small.checked["refusals"], 0)

    @long_search
    def test_failedSeeds(self):
        """The secured worlds whose seeds once failed violate no rule."""
        self.assertHolds(failed_seeds("secured"))

    @long_search
    def test_seeds(self):
        """Secured clusters with random seeds violate no rule."""
        self.assertHolds(range(SEED_BASE, SEED_BASE + tries(3)))

    def assertHolds(self, seeds):
        for seed in seeds:
            report = simulate(seed, kind="secured")
            if report is not None:
                self.fail("\n" + report)


@planted_error
class MistakeTests(PlantedErrorCase):
    """Each rule finds a planted error. The worlds are short, and have only what matters for it."""

    def assertFinds(self, rule, operation="", round="calm", group="everything"):
        """One of a few worlds violates a rule."""
        weights = {"OPERATIONS": {operation: 1}, "ROUNDS": {round: 1}, "GROUPS": {group: 1}}
        with patch.multiple(world, DAYS=60, OPERATOR_SHARE=1, OPERATIONS_IN_ABSENCE={"": 1}, **weights):
            reports = (simulate(seed, 1, kind="secured") or "" for seed in range(3))
            self.assertTrue(any(f"({rule})" in report for report in reports), "nothing was found")

    def test_lateRenewal(self):
        """The simulation reports a violation of C{certificates_are_renewed} if agents renew on the last day."""
        self.patch(secured_agent, "RENEW_SECONDS", 29.99 * DAY)
        self.assertFinds("certificates_are_renewed")

    def test_noRenewalAfterEnd(self):
        """The simulation reports a violation of C{cluster_recovers} if agents renew only a valid certificate."""
        is_due = secured_agent._is_due
        self.patch(
            secured_agent, "_is_due", lambda one, now: is_due(one, now) and now < one.not_valid_after_utc.timestamp()
        )
        self.assertFinds("cluster_recovers", round="absence")

    def test_endIgnored(self):
        """
        The simulation reports a violation of C{nothing_expired_is_accepted} if agents do not look at the end of a
        certificate.
        """
        verify = Trust.verify

        def verify_at_issue(trust, chain):
            with patch.object(trust, "_now_utc", lambda: chain[0].not_valid_before_utc.timestamp() + DAY):
                return verify(trust, chain)

        self.patch(Trust, "verify", verify_at_issue)
        self.assertFinds("nothing_expired_is_accepted")

    def test_removalIgnored(self):
        """
        The simulation reports a violation of C{removed_keys_are_refused} if servers do not refuse the keys of removed
        client agents.
        """
        self.patch(Trust, "refuse", lambda trust, keys: None)
        self.assertFinds("removed_keys_are_refused", "replace_client")

    def test_noPhases(self):
        """
        The simulation reports a violation of C{no_false_failures} if a leader replaces the gossip key in one step.
        """
        self.patch(
            gossip_keys._Ring,
            "begin",
            lambda ring, number, key: ring._replace(keys=(key,), rotation=RingRotation(number=number)),
        )
        self.assertFinds("no_false_failures", "rotate_gossip_keys")

    def test_oldKeyStays(self):
        """The simulation reports a violation of C{gossip_keys_converge} if agents never remove a gossip key."""
        replace_keys = Pools.replace_keys
        self.patch(Pools, "replace_keys", lambda pools, lan, wan: len(lan) > 1 and replace_keys(pools, lan, wan))
        self.assertFinds("gossip_keys_converge", "rotate_gossip_keys")

    def test_keysLogged(self):
        """The simulation reports a violation of C{logs_have_no_secrets} if agents log their gossip keys."""
        self.patch(Pools, "replace_keys", lambda pools, lan, wan: Logger().debug("New keys: {keys}", keys=lan))
        self.assertFinds("logs_have_no_secrets")
