"""The limit on wrong secrets."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.leader.secure import failure_limit
from txconsul.leader.secure.failure_limit import BURST, SECONDS_PER_FAILURE, FailureLimit
from txconsul.records.secure.setup import SetupRefused


class FailureLimitTests(SynchronousTestCase):
    def setUp(self):
        self.clock = Clock()
        self.limit = FailureLimit(self.clock.seconds)

    def guesses(self, addresses):
        """How many of these attempts are let through."""
        count = 0
        for address in addresses:
            try:
                self.limit.check(address)
            except SetupRefused as refusal:
                self.assertFalse(refusal.is_final)
            else:
                self.limit.add(address)
                count += 1
        return count

    def test_rate(self):
        """
        An address gets C{BURST} failed attempts, shared with its IPv4-mapped form, and then one more every
        C{SECONDS_PER_FAILURE}. Another address is not affected.
        """
        self.assertEqual(self.guesses(["10.0.0.1", "::ffff:10.0.0.1"] * 50), BURST)
        self.assertEqual(self.guesses(["10.0.0.2"]), 1)
        self.clock.advance(3 * SECONDS_PER_FAILURE)
        self.assertEqual(self.guesses(["10.0.0.1"] * 50), 3)

    def test_ipv6(self):
        """The addresses of one IPv6 /64 network share a limit of failed attempts; another network has its own."""
        self.assertEqual(self.guesses(f"fd00::{number}" for number in range(50)), BURST)
        self.assertEqual(self.guesses(["fd00:0:0:1::1"]), 1)

    def test_otherSources(self):
        """Sources that are not IP addresses each have their own limit."""
        self.assertEqual(self.guesses(["one", "other"] * 50), 2 * BURST)

    def test_manyAddresses(self):
        """Past the limit of the table, further addresses share one count until there is room again."""
        self.patch(failure_limit, "ADDRESSES_MAX", 20)
        self.assertEqual(self.guesses(f"10.0.0.{number}" for number in range(200)), 20 + BURST)
        self.clock.advance(BURST * SECONDS_PER_FAILURE)
        self.assertEqual(self.guesses(f"10.0.1.{number}" for number in range(200)), 20 + BURST)
