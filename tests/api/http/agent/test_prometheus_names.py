"""Metrics whose names are the same for Prometheus."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.http.agent.prometheus import render
from txconsul.metrics.metrics import Exposed


class CollidingNameTests(SynchronousTestCase):
    def test_counters(self) -> None:
        """Counters with the same labels, whose names differ only in punctuation, are one series."""
        lan, wan = (("network", "lan"),), (("network", "wan"),)
        counters = [("a-b", lan, 1), ("a.b", lan, 2), ("a.b", wan, 4)]
        lines = render([Exposed("counter", *counter) for counter in counters]).splitlines()
        self.assertEqual(lines[2:], [b'a_b{network="lan"} 3.0', b'a_b{network="wan"} 4.0'])
