"""Warnings before an agent's certificate expires."""

from math import isnan

from twisted.internet.task import Clock
from twisted.logger import globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import SERVER
from txconsul.agent.certificates.expiry import CHECK_SECONDS, CertificateExpiry
from txconsul.metrics.metrics import Gauge

BEGAN = SERVER[0].not_valid_before_utc.timestamp()
#: For a certificate with a lifetime of 25 hours.
HOURS = 25


class ExpiryTests(SynchronousTestCase):
    """A certificate with a lifetime of 25 hours."""

    def setUp(self) -> None:
        """Record the log."""
        self.said: list[str] = []
        observer = lambda event: self.said.append(event["log_level"].name)  # noqa: E731
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)

    def test_warned(self) -> None:
        """In the last 40 % of its lifetime, there is a warning each hour, and an error after its end."""
        clock = Clock()
        expiry = CertificateExpiry(lambda: SERVER[0], lambda: BEGAN + clock.seconds(), clock)
        expiry.startService()
        clock.pump([CHECK_SECONDS] * (HOURS + 1))
        self.assertEqual(self.said, ["warn"] * 9 + ["error"] * 2)
        self.assertEqual(
            [*expiry.gauges()], [Gauge("agent.tls.cert.expiry", -3600), Gauge("agent.tls.cert.renewing", 0)]
        )
        expiry.stopService()
        self.assertEqual(clock.getDelayedCalls(), [])

    def test_renewed(self) -> None:
        """For a certificate that the servers renew, there is no warning."""
        expiry = CertificateExpiry(lambda: SERVER[0], lambda: BEGAN + HOURS * 3600, Clock(), renewed=True)
        expiry.startService()
        self.assertEqual(self.said, [])

    def test_renewing(self) -> None:
        """
        The gauge C{agent.tls.cert.renewing} is 1 at up to 90 % of the lifetime of a certificate that the servers renew.
        The gauge is 0 at 95 %, and for a certificate that they do not renew.
        """
        for renewed, hours, value in ((True, 1, 1), (True, 0.9 * HOURS, 1), (True, 0.95 * HOURS, 0), (False, 1, 0)):
            expiry = CertificateExpiry(lambda: SERVER[0], lambda at=hours: BEGAN + at * 3600, Clock(), renewed=renewed)
            self.assertIn(Gauge("agent.tls.cert.renewing", value), expiry.gauges())

    def test_none(self) -> None:
        """Without a certificate, there is no warning."""
        expiry = CertificateExpiry(lambda: None, lambda: 0.0, Clock())
        expiry.startService()
        self.assertTrue(isnan(next(expiry.gauges()).value))
        self.assertEqual(self.said, [])


class ThresholdTests(SynchronousTestCase):
    """C{telemetry.certificate}."""

    def test_levels(self):
        """
        With thresholds of 3, 21 and 60 days, a certificate's coming expiry is logged as an error, a warning or
        information when fewer days are left, and not at all before that.
        """
        expiry = CertificateExpiry(lambda: None, lambda: 0.0, Clock(), days=(3, 21, 60))
        levels = [expiry._level(365 * 86400, days * 86400) for days in (2, 20, 59, 61)]
        self.assertEqual([level and level.name for level in levels], ["error", "warn", "info", None])
