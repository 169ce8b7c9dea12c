"""The times that C{history -since} and C{kv restore -at} accept."""

from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.command_call import Failed
from txconsul.cli.commands import history_requests
from txconsul.language.go.time import parse_time, unpack_time


class TimeTests(SynchronousTestCase):
    def read(self, text):
        now = unpack_time(parse_time("2027-01-09T14:00:00Z"))
        self.patch(history_requests, "time", SimpleNamespace(time_ns=lambda: now))
        return history_requests.time_flag(SimpleNamespace(flags={"since": text}), "since")

    def test_days(self):
        """A duration may begin with days of 24 hours."""
        self.assertEqual(
            [*map(self.read, ("7d", "1.5d", "1d2h30m"))],
            ["2027-01-02T14:00:00Z", "2027-01-08T02:00:00Z", "2027-01-08T11:30:00Z"],
        )

    def test_date(self):
        """A date means its start in UTC, in which the history shows its times."""
        self.assertEqual(self.read("2027-01-08"), "2027-01-08T00:00:00Z")

    def test_refused(self):
        """Anything else is refused with examples."""
        for text in "d", "7days", "1..5d", "2027-02-30", "2027-01-08T14:00", "9" * 400 + "d":
            self.assertIn("such as 90m or 7d", str(self.assertRaises(Failed, self.read, text)))
