"""Which failures at an entrance count, and when they last."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul import errors
from txconsul.api.methods.mesh.ca import SigningTooOften
from txconsul.metrics.entrances import Entrances, cause_of
from txconsul.net.connection_limit import ClientRefusals
from txconsul.records.operator.entrances import CONNECTIONS, FAULT, HTTP, LIMIT, NO_ROUTE, OWN_TOKEN, PROXIES, RECURSORS


class CauseTests(SynchronousTestCase):
    def test_causes(self):
        """
        C{cause_of} gives no cause for a client's mistake or a missing leader, C{LIMIT} for rate limits, and C{FAULT}
        for errors of the agent itself.
        """
        for cause, kinds in {
            "": (errors.BadRequest, errors.NotFound, errors.InvalidRequest, errors.NoPathToDatacenter, errors.NoLeader),
            LIMIT: (errors.RetryLater, errors.RetryElsewhere, errors.TooManyRequests, SigningTooOften),
            FAULT: (KeyError, errors.Unavailable, errors.CallTimedOut, errors.DiskFull, errors.DiskFailed),
        }.items():
            for kind in kinds:
                self.assertEqual(cause_of(kind()), cause, kind)

    def test_tokens(self):
        """
        "ACL not found" has the cause C{OWN_TOKEN} only if the request used the agent's own token. Other denials have no
        cause.
        """
        unknown = errors.PermissionDenied("rpc error making call: ACL not found")
        self.assertEqual((cause_of(unknown), cause_of(unknown, True)), ("", OWN_TOKEN))
        for text in ("Permission denied", "Requested token does not exist: ACL not found"):
            self.assertEqual(cause_of(errors.PermissionDenied(text), True), "")


class LastingTests(SynchronousTestCase):
    def setUp(self):
        self.now = 0.0
        self.entrances = Entrances(lambda: self.now)

    def send(self, seconds, failed, served, cause=FAULT, name=HTTP, error="broken"):
        """Count so many requests in each second, and return the percentages of the failures that last."""
        entrance = self.entrances[name]
        for _ in range(seconds):
            self.now += 1
            entrance.requests += served
            for _ in range(failed):
                entrance.requests += 1
                entrance.failed(cause, error)
        return [failure.percentage for failure in self.entrances.failures()]

    def test_duration(self):
        """Failures are reported once they have lasted six seconds. Bursts of five seconds are not, however large."""
        for _ in range(3):
            self.assertEqual(self.send(5, 100, 0), [])
            self.send(10, 0, 1)
        self.assertEqual(self.send(6, 1, 0), [100])

    def test_rareRequests(self):
        """
        Three failures a minute apart are reported for two more minutes. Failures with successes between them, or more
        than two minutes apart, are not reported.
        """
        for gap, served, expected in ((59, 1, []), (125, 0, []), (59, 0, [100])):
            self.setUp()
            for _ in range(3):
                self.send(gap, 0, served)
                self.send(1, 1, 0)
            self.assertEqual(self.send(120, 0, 0), expected)
        self.assertEqual(self.send(1, 0, 0), [])

    def test_end(self):
        """A failure is reported for ten more seconds if no requests follow, but only for two if successful ones do."""
        for served, seconds in ((0, 10), (1, 2)):
            self.send(20, 1, 0)
            self.assertEqual(self.send(seconds, 0, served), [100])
            self.assertEqual(self.send(1, 0, served), [])

    def test_shares(self):
        """
        Failures are reported only above a share of the requests, which depends on the cause and the entrance. Refusals
        by a limit are not reported while many requests are still served.
        """
        for failed, served, cause, name, is_found in (
            (1, 9, FAULT, HTTP, True),
            (1, 500, FAULT, HTTP, False),
            (1, 2, FAULT, RECURSORS, False),
            (4, 1, LIMIT, HTTP, True),
            (1, 4, LIMIT, HTTP, False),
            (90, 10, LIMIT, HTTP, False),
            (90, 0, LIMIT, HTTP, True),
        ):
            self.setUp()
            self.assertEqual(bool(self.send(8, failed, served, cause, name)), is_found, (failed, served, cause))

    def test_recentShare(self):
        """The reported percentage covers only recent requests, not an earlier period with many successes."""
        self.send(100, 1, 50)
        self.assertEqual(self.send(20, 1, 0), [100])

    def test_unexpectedError(self):
        """The text of an unexpected error is not kept, since it may quote a request."""
        self.send(6, 1, 0, error=KeyError("private"))
        self.assertEqual(self.entrances.failures()[0].error, "Internal error (KeyError); the log has its traceback")

    def test_connectedClient(self):
        """
        A connected client that keeps failing is reported after six seconds, as one of the entrance's four requests, and
        no longer once it is forgotten.
        """
        entrance = self.entrances[HTTP]
        entrance.requests = 4
        for expected in ([], [25]):
            entrance.keeps_failing("web", NO_ROUTE, "no gateway")
            self.assertEqual(self.send(3, 0, 0), expected)
        entrance.forget("web")
        self.assertEqual(self.send(0, 0, 0), [])

    def test_differentProxies(self):
        """A failure of proxies has each different error once."""
        for proxy, error in (("a", "one"), ("b", "two"), ("c", "two")):
            self.entrances[PROXIES].keeps_failing(proxy, NO_ROUTE, f"proxy {proxy}: {error}")
        self.send(6, 0, 0)
        self.assertEqual([one.error for one in self.entrances.failures()], ["proxy a: one; proxy c: two"])

    def test_addressWithManyConnections(self):
        """
        Refusing one address's connections is reported as a failure only if no other address is accepted meanwhile, or
        if the limit for each address is very low.
        """
        for maximum, accepted, is_found in ((200, "other", False), (200, "noisy", True), (2, "other", True)):
            clock = Clock()
            entrances = Entrances(clock.seconds)
            refusals = ClientRefusals(entrances[CONNECTIONS], "limit", clock)
            for _ in range(8):
                for _ in range(3):
                    refusals.refused("noisy", maximum)
                refusals.accepted(accepted)
                clock.advance(1)
            self.assertEqual(bool(entrances.failures()), is_found, (maximum, accepted))
