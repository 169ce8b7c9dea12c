"""The metrics of the state machine."""

from io import BytesIO
from itertools import count

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.server.state_machine import MeasuredMachine
from txconsul.metrics.metrics import Metrics


class RestoreTests(SynchronousTestCase):
    """Restoring a snapshot."""

    def test_duration(self) -> None:
        """The duration of the last restore is known."""
        seconds = count(100.0, 3.0)
        machine = MeasuredMachine(Metrics(), lambda: next(seconds))
        self.assertEqual(machine.restored_seconds, 0.0)
        state = b"".join(machine.freeze())
        for _ in machine.restore(BytesIO(state)):
            pass
        self.assertEqual(machine.restored_seconds, 3.0)
