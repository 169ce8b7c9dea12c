"""The doctor reports a replacement of a secured cluster's secrets that has not closed the leak."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.features.doctor.reports.leak_status import OVERDUE_SECONDS, LeakStatus
from txconsul.records.command import Command
from txconsul.records.secure.cluster import SecureCluster, StoredReplacement
from txconsul.records.secure.replacement import FETCHING
from txconsul.remedies.leaks import replace_secrets_again
from txconsul.state.secure import upsert


class LeakStatusTests(SynchronousTestCase):
    """The job of L{LeakStatus}, at a leader without a cluster. The doctor has a finding for each failing job."""

    def setUp(self):
        self.served = Served()
        self.clock = self.served.clock
        self.service = LeakStatus(self.served.context, self.clock.seconds)
        self.service.startService()
        self.addCleanup(self.service.stopService)

    def store(self, number=1, **fields):
        """Store a replacement that begins now."""
        replacement = StoredReplacement(number=number, began=self.clock.seconds(), **fields)
        self.served.context.propose(Command.SYSTEM_METADATA, upsert(SecureCluster(replacement=replacement)))
        self.clock.advance(0)

    def failing(self):
        """Return the status of the job if it is failing."""
        [status] = [job.status(0) for job in self.service.jobs]
        return status if status.is_failing else None

    def test_neverReplaced(self):
        """A cluster whose secrets were never replaced has no such job."""
        self.assertEqual(self.service.jobs, [])

    def test_contested(self):
        """A contested replacement is reported although it is finished, with the advice to repeat it."""
        self.store(was_contested=True)
        self.assertIn("a token got acl:write", self.failing().last_error)
        self.assertEqual(self.failing().action, replace_secrets_again())

    def test_repeated(self):
        """A later replacement that is not contested ends the report."""
        self.store(was_contested=True)
        self.store(number=2)
        self.assertIsNone(self.failing())

    def test_inTime(self):
        """A replacement that is still within its time is not reported."""
        self.store(phase=FETCHING)
        self.clock.advance(OVERDUE_SECONDS)
        self.assertIsNone(self.failing())

    def test_overdue(self):
        """An overdue replacement is reported with its phase, although the state has not changed."""
        self.store(phase=FETCHING)
        self.clock.advance(OVERDUE_SECONDS + 1)
        self.assertEqual(self.failing().last_error, "the servers are still fetching the agents' tokens")

    def test_finishedLate(self):
        """The report ends when an overdue replacement finishes."""
        self.store(phase=FETCHING)
        self.clock.advance(OVERDUE_SECONDS + 1)
        self.store()
        self.assertIsNone(self.failing())
