"""Checks of an agent that does not run all the time."""

from random import Random

from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.checks.check_runner import CheckRunner, Thresholds
from txconsul.agent.checks.check_types import CheckEnvironment, make_check
from txconsul.agent.checks.grace import GRACE_STEPS
from txconsul.agent.checks.ttl import TTLCheck
from txconsul.language.duration import SECOND
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.memory import Wire
from txconsul.records.catalog.services import CheckType
from txconsul.testing.clock import ProcessClock, SimulatedClock


class GraceTests(SynchronousTestCase):
    def setUp(self):
        self.clock = SimulatedClock()
        self.process, self.statuses = ProcessClock(self.clock), []
        self.ttl = TTLCheck(2, self.process, self.notify)

    def notify(self, status, output):
        self.statuses.append(status)

    def pause(self, seconds):
        self.process.pause(seconds)
        self.clock.advance(seconds)

    def run_paused(self, response):
        """Pause the agent while an HTTP check connects to a service with this response."""

        class Service(Protocol):
            def dataReceived(self, data):
                self.transport.write(response)

        wire = Wire(self.clock, Random(1))
        wire.host("web", "10.0.0.2").listen("tcp:80", Factory.forProtocol(Service))
        network = wire.host("agent", "10.0.0.1", clock=self.process, paused=lambda: self.process.paused)
        definition = CheckType(http="http://10.0.0.2/", interval=SECOND, timeout=2 * SECOND)
        check = make_check(definition, CheckEnvironment(network, OutgoingTLS(), None, {}), 100)
        CheckRunner(check, 60, 3, Thresholds(0, 0, 0), self.process, Random(1), self.notify).start(0)
        self.clock.step()
        self.pause(5)
        self.clock.advance(0.3)

    def test_workingService(self):
        """
        An HTTP check of a working service passes even if the agent was paused for longer than the check's timeout.
        """
        self.run_paused(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        self.assertEqual(self.statuses, ["passing"])

    def test_silentService(self):
        """An HTTP check of a service that never responds is critical soon after a pause of the agent ends."""
        self.run_paused(b"")
        self.assertEqual(self.statuses, ["critical"])

    def test_update(self):
        """
        A TTL check stays passing if its update arrives just after a pause of the agent that was longer than the TTL.
        Without a pause, it expires on time.
        """
        self.ttl.start()
        for _ in range(4):
            self.pause(5)
        self.ttl.update("passing", "")
        self.clock.advance(1.99)
        self.assertEqual(self.statuses, ["passing"])
        self.clock.advance(0.011)
        self.assertEqual(self.statuses, ["passing", "critical"])

    def test_steadyThrottling(self):
        """A TTL expires although every timer is late."""
        self.ttl.start(0.01)
        for _ in range(GRACE_STEPS + 1):
            self.pause(0.1)
        self.assertEqual(self.statuses, ["critical"])
