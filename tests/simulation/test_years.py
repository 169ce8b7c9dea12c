"""Years of a secured federation without an operator; and renewals that are left out, which the rules must notice."""

from collections import deque

from twisted.trial.unittest import SynchronousTestCase

from simulation.pausing import pauses_after_every_step
from simulation.seeds import simulate
from simulation.years import world
from simulation.years.world import YEAR, YearsWorld
from tests import SEED_BASE, long_search, planted_error, slow, tries
from txconsul.agent.secure import secured_agent
from txconsul.connect.ca import agents_authority, root_records
from txconsul.connect.ca.leaf_renewal import Leaf
from txconsul.leader import waits
from txconsul.leader.secure import root_rotation
from txconsul.providers.builtin_ca import BuiltinCA


def shorten(case, off=4 * YEAR):
    """Let the worlds of a test end after the first new root of the mesh. All machines are off for so many seconds."""
    case.patch(world, "YEARS", 7.9)
    case.patch(world, "ROUNDS", {"shutdown": 1})
    case.patch(world, "SHUTDOWNS", ((off, off),))


def with_wrong_years(case, *years):
    """Return the report of a world with one round of clocks that are wrong by these years; None if all is right."""
    case.patch(world, "YEARS", 0.1)
    case.patch(world, "ROUNDS", {"wrong_year": 1})
    case.patch(world, "WRONG_YEARS", years)
    with pauses_after_every_step():
        return simulate(1, 1, kind="years")


class YearsTests(SynchronousTestCase):
    """No rule is violated."""

    @long_search
    def test_eachRoot(self):
        """
        In eight simulated years without a violated rule, the roots of the mesh and of both datacenters are replaced,
        tokens end, and a replacement is interrupted.
        """
        rounds = [name for name in world.ROUNDS if name != "wrong_year"]
        shorten(self)
        self.patch(world, "INTERRUPTIONS", {"2": 1})
        self.patch(world, "ABSENCES", world.ABSENCES[-1:])
        short = YearsWorld(4, first_rounds=rounds)  # this seed has three servers in the primary datacenter
        short.run()
        for rule in ("new root of mesh", "new root of dc1", "new root of dc2", "tokens_end", "interruptions"):
            self.assertGreater(short.checked[rule], 0, rule)

    @slow
    def test_wrongYears(self):
        """No rule is violated if clocks are briefly nine years ahead or behind."""
        self.assertIsNone(with_wrong_years(self, 9.0, -9.0))

    @long_search
    def test_seeds(self):
        """No rule is violated in 25 simulated years. A world takes minutes, so only a larger search runs any."""
        for seed in range(SEED_BASE, SEED_BASE + tries(1) // 10):
            report = simulate(seed, kind="years")
            if report is not None:
                self.fail("\n" + report)


@planted_error
class MissingRenewalTests(SynchronousTestCase):
    """The simulation fails without each renewal."""

    def assertFinds(self, rule, text, off=4 * YEAR):
        """A short world violates a rule."""
        shorten(self, off)
        report = simulate(1, 1, kind="years") or "nothing was found"
        self.assertRegex(report.splitlines()[0], rf"{text}.*\(({rule})\)")

    def test_agentCertificate(self):
        """
        The simulation reports a violation of C{certificates_are_renewed} if agents do not renew their certificates.
        """
        self.patch(secured_agent, "_is_due", lambda certificate, now: False)
        self.assertFinds("certificates_are_renewed", "the certificate of an agent")

    def test_agentsRoot(self):
        """
        The simulation reports a violation of C{roots_are_replaced} if leaders do not replace the root of the agents.
        """
        self.patch(root_rotation, "is_due_for_renewal", lambda authority, now: False)
        self.assertFinds("roots_are_replaced", "dc1, dc2")

    def test_agentsRootBeginsLate(self):
        """The simulation fails if a new root of the agents is not valid yet after the clocks are set back."""
        certificate = agents_authority._authority_certificate
        self.patch(agents_authority, "_authority_certificate", lambda *given: certificate(*given[:-1], 0.0))
        self.assertFinds("doctor_is_healthy|users_succeed", "")

    def test_waitsByTheClock(self):
        """
        The simulation reports C{waits_are_not_shortened} if leaders count each jump of the time of day as time that has
        passed.
        """
        self.patch(waits, "SUSPENSION_SECONDS_MAX", 99 * YEAR)
        self.patch(waits, "deque", lambda jumps, maxlen: deque(maxlen=1))
        self.assertIn("(waits_are_not_shortened)", with_wrong_years(self, 9.0, 9.0))

    def test_leaf(self):
        """
        The simulation reports a violation of C{users_succeed} if agents do not notice that the time of day has passed
        the end of a service's certificate.
        """
        self.patch(Leaf, "moved", lambda leaf, seconds, now: None)
        self.assertFinds("users_succeed", r"has expired \(at depth 0\)")

    def test_earlyLeaf(self):
        """
        The simulation reports a violation of C{users_succeed} if agents keep a service's certificate that is not valid
        yet.
        """
        self.patch(Leaf, "_renew_if_early", lambda leaf, now, pause: None)
        self.assertFinds("users_succeed", r"not yet valid.* \(at depth 0\)")

    def test_intermediate(self):
        """
        The simulation reports a violation of C{doctor_is_healthy} if a secondary datacenter keeps its first
        intermediate certificate.
        """
        self.patch(root_records, "is_due", lambda root, now: False)
        self.assertFinds("doctor_is_healthy", "intermediate certificate .* expires in", off=0.95 * YEAR)

    def test_meshRoot(self):
        """
        The simulation reports a violation of C{roots_are_replaced} if a leader does not replace the root of the mesh.
        """
        self.patch(root_records, "is_due_for_replacement", lambda root, lifetime, now: False)
        self.assertFinds("roots_are_replaced", "mesh")

    def test_crossSigning(self):
        """The simulation fails if a new root of the mesh is not signed by the old one."""
        next_root = BuiltinCA.next_root

        async def self_signed(provider, begins):
            root = await next_root(provider, begins)
            return root._replace(cross_signed=root.certificate)

        self.patch(BuiltinCA, "next_root", self_signed)
        self.assertFinds("sidecars_trust_each_other|roots_are_cross_signed", "refuse")
