"""When a background job counts as failing, and what its status has."""

from math import isnan

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.metrics.jobs import (
    ERROR_LENGTH_MAX,
    GRACE_SECONDS,
    KINDS,
    SINGLE_ERROR_SECONDS,
    Job,
    JobRegistry,
    public_text,
)
from txconsul.records.operator.jobs import FAILING, OK, RETRYING, WAITING, JobStatus

BEGAN = 1_800_000_000
TIME_LIMIT = KINDS["backup"].time_limit


class JobTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock, self.began = Clock(), float(BEGAN)
        self.job = Job("backup", self.clock.seconds, "/backups")
        self.registry = JobRegistry(lambda: [self.job], self.clock.seconds, lambda: self.began + self.clock.seconds())

    def after(self, seconds: float = 0) -> JobStatus:
        self.clock.advance(seconds)
        (status,) = self.registry.statuses()
        return status

    def test_neverRan(self) -> None:
        """A job that has had nothing to do is still C{WAITING} after a day, and has no time of a last success."""
        self.job.idle()
        self.assertEqual((self.after(86400).state, self.after().last_success), (WAITING, 0))

    def test_repeatedErrors(self) -> None:
        """
        A job with repeated errors is C{RETRYING} during the grace period and failing after it. A success makes it C{OK}
        again, and its status keeps the last error.
        """
        self.job.failed("first")
        self.clock.advance(1)
        self.job.failed(OSError("second"))
        self.assertEqual(self.after(GRACE_SECONDS - 2).state, RETRYING)
        status = self.after(1)
        self.assertEqual(
            (status.is_failing, status.failures, status.failing_since, status.last_error, status.last_error_time),
            (True, 2, BEGAN, "second", BEGAN + 1),
        )
        self.job.succeeded()
        status = self.after()
        self.assertEqual(
            (status.state, status.failures, status.failing_since, status.last_error, status.last_success),
            (OK, 0, 0, "second", BEGAN + GRACE_SECONDS),
        )

    def test_manyErrors(self) -> None:
        """
        A backup job is C{FAILING} at its third error in a row, without a grace period. Another kind of job is still
        C{RETRYING} then.
        """
        other = Job("key_expiry", self.clock.seconds)
        for state in (RETRYING, RETRYING, FAILING):
            self.job.failed("full")
            other.failed("no leader")
            self.assertEqual((self.after().state, other.status(0).state), (state, RETRYING))

    def test_singleError(self) -> None:
        """A job with a single error is C{RETRYING} until C{SINGLE_ERROR_SECONDS} have passed, and then C{FAILING}."""
        self.job.failed("no leader")
        self.assertEqual([self.after(SINGLE_ERROR_SECONDS - 1).state, self.after(1).state], [RETRYING, FAILING])

    def test_lastingError(self) -> None:
        """A job with one error that is marked as lasting is C{FAILING} as soon as the grace period is over."""
        self.job.failed("no stream", lasting=True)
        self.assertEqual([self.after(GRACE_SECONDS - 1).state, self.after(1).state], [RETRYING, FAILING])

    def test_hangs(self) -> None:
        """
        A job whose attempt exceeds its time limit is overdue and C{FAILING}, even if another attempt has started. When
        the attempt fails, its error is recorded and passed on.
        """
        attempt: Deferred[int] = Deferred()
        self.job.track(attempt)
        self.assertEqual(self.after(TIME_LIMIT).state, WAITING)
        self.job.started()
        status = self.after(GRACE_SECONDS)
        self.assertEqual((status.state, status.overdue, status.failing_since), (FAILING, True, BEGAN + TIME_LIMIT))
        attempt.errback(OSError("timeout"))
        self.failureResultOf(attempt, OSError)
        status = self.after()
        self.assertEqual((status.state, status.overdue, status.last_error), (FAILING, False, "timeout"))

    def test_doesNotStart(self) -> None:
        """A job becomes C{FAILING} when its next run has not happened within the time limit after it was due."""
        self.job.succeeded()
        self.job.due_in(3600)
        self.assertEqual([self.after(3600 + TIME_LIMIT).state, self.after(1).state], [OK, FAILING])

    def test_earlierSuccess(self) -> None:
        """Learning of an earlier success does not end a failure."""
        self.job.failed("full", lasting=True)
        self.job.succeeded_earlier(7200)
        self.assertEqual((self.after(GRACE_SECONDS).state, self.after().last_success), (FAILING, BEGAN - 7200))

    def test_clockSet(self) -> None:
        """
        The time of a job's last success moves when the wall clock is set by an hour, but not when it drifts by 0.6
        seconds.
        """
        self.job.succeeded()
        self.began += 0.6
        self.assertEqual(self.after().last_success, BEGAN)
        self.began = BEGAN + 3600
        self.assertEqual(self.after().last_success, BEGAN + 3600)

    def test_gauges(self) -> None:
        """
        A job has labelled gauges for whether it is failing and for the time of its last success, which is NaN at first.
        """
        failing, last_success = self.registry.gauges()
        self.assertEqual(dict(failing.labels), {"area": "backups", "name": "backup", "subject": "/backups"})
        self.assertEqual((failing.value, isnan(last_success.value)), (0, True))
        self.job.succeeded()
        self.job.failed("full", lasting=True)
        self.clock.advance(GRACE_SECONDS)
        self.assertEqual([gauge.value for gauge in self.registry.gauges()], [1, BEGAN])


class PublicTextTests(SynchronousTestCase):
    def test_secrets(self) -> None:
        """
        C{public_text} hides tokens, passwords, URL queries and key names in an error, and leaves other text unchanged.
        """
        for error, text in {
            "token 5D6F1C0E-7b52-4c1e-9a3d-0c8e2f4b6a71 not found": "token <hidden> not found",
            "Vault refuses hvs.CAESIJ-x_1": "Vault refuses <hidden>",
            'Get "https://me:p@ss@host/a?X-Amz-Signature=1": EOF': 'Get "https://<hidden>@host/a?<hidden>": EOF',
            "provider=aws secret_access_key=abc region=eu": "provider=aws secret_access_key=<hidden> region=eu",
            "Vault refuses s.iyNUhq8Ov4hIAx6snw5mB2nL": "Vault refuses <hidden>",
            "bad JWT eyJhbGci.eyJzdWIi.c2ln-x here": "bad JWT <hidden> here",
            "Authorization: Bearer abc is wrong": "Authorization: Bearer <hidden> is wrong",
            'GET http://host/?sig=1 {"secret_id": "a b"}': 'GET http://host/?<hidden> {"secret_id": <hidden>}',
            'lacks permission \'key:read\' on "a/\\"b".': "lacks permission 'key:read' on <hidden>.",
            "Is it running? dial tcp 10.0.0.1:8503": "Is it running? dial tcp 10.0.0.1:8503",
        }.items():
            self.assertEqual(public_text(error), text)

    def test_oneShortLine(self) -> None:
        """
        C{public_text} joins an error's lines, limits its length, and uses the class name if the error has no text.
        """
        self.assertEqual(public_text("2 errors:\n\t* a\n\t* b"), "2 errors: * a * b")
        self.assertEqual(len(public_text("x" * 100_000)), ERROR_LENGTH_MAX)
        self.assertEqual(public_text(TimeoutError()), "TimeoutError")
