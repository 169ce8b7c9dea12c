"""How a new leader counts an instance that has not reported to it yet."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.basics.steps import finish
from txconsul.features.calls.record import SILENT_SECONDS, CallRecord
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.codec.json import from_json


class NewLeaderTests(SynchronousTestCase):
    def review(self, seconds, status="passing"):
        """Return the gap of C{db} so long after the election, and whether its record still awaits a report."""
        served = Served()
        service = {"Service": "db", "Port": 80, "Connect": {"Native": True}}
        checks = [
            {"CheckID": "serfHealth", "Name": "agent", "Status": "passing"},
            {"Name": "own", "ServiceID": "db", "Status": status},
        ]
        fields = {"Node": "n", "Address": "127.0.0.9", "Service": service, "Checks": checks}
        self.successResultOf(served.call("Catalog.Register", from_json(RegisterRequest, fields)))
        calls, record = CallRecord(served.context), Mock(instances={}, since=0, full_until=0)
        served.leader.first_index, calls._find = 0, lambda name: record
        calls.now()  # the election
        served.clock.advance(seconds)
        (gap,) = finish(calls.review("db")).gaps
        return gap, record.await_report.called

    def test_awaited(self):
        """A healthy instance is awaited at first."""
        self.assertEqual(self.review(1), ("the leader is new, and has had no report yet", True))

    def test_silent(self):
        """A healthy instance that stays silent is missed."""
        gap, is_awaited = self.review(SILENT_SECONDS)
        self.assertEqual((gap.partition(";")[0], is_awaited), ("no report arrives", False))

    def test_unhealthy(self):
        """An unhealthy instance is not awaited."""
        self.assertFalse(self.review(1, "critical")[1])
