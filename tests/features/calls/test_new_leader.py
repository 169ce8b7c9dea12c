"""How a new leader counts an instance that has not reported to it yet."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.basics.steps import finish
from txconsul.features.calls.destination import RecordEvent
from txconsul.features.calls.instances import InstanceState
from txconsul.features.calls.memory import SILENT_SECONDS, CallMemory
from txconsul.features.calls.storage import CallStorage
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.codec.json import from_json
from txconsul.records.mesh.call_constants import GapCode


class NewLeaderTests(SynchronousTestCase):
    def review(self, seconds, status="passing"):
        """Return the gap of C{db} so long after an election, its unwatched seconds, and the state of its instance."""
        served = Served()
        service = {"Service": "db", "Port": 80, "Connect": {"Native": True}}
        checks = [
            {"CheckID": "serfHealth", "Name": "agent", "Status": "passing"},
            {"Name": "own", "ServiceID": "db", "Status": status},
        ]
        fields = {"Node": "n", "Address": "127.0.0.9", "Service": service, "Checks": checks}
        self.successResultOf(served.call("Catalog.Register", from_json(RegisterRequest, fields)))
        served.leader.first_index = served.store.index
        memory = CallMemory(served.context, CallStorage(served.context))
        record = finish(memory.review("db")).record
        record.handle(RecordEvent.ALL_REPORT, memory.now())
        served.clock.advance(seconds)
        (gap,) = finish(memory.review("db")).gaps
        return gap.code, int(record.unwatched), record.instances["n", "db"].state

    def test_awaited(self):
        """A healthy instance is awaited at first."""
        self.assertEqual(self.review(10), (GapCode.NEW_LEADER, 0, InstanceState.AWAITED))

    def test_silent(self):
        """A healthy instance that stays silent is missed."""
        self.assertEqual(self.review(SILENT_SECONDS)[:2], (GapCode.NO_REPORT, SILENT_SECONDS))

    def test_unhealthy(self):
        """An unhealthy instance is not awaited."""
        self.assertEqual(self.review(10, "critical")[1:], (0, InstanceState.STARTING))
