"""What the contracts count as left behind by a plugin."""

from twisted.internet import reactor
from twisted.internet.protocol import Factory, Protocol
from twisted.trial.reporter import TestResult
from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing.contracts.hosts import SimulatedHosts


class ReleaseTests(SimulatedHosts, SynchronousTestCase):
    def connect_from(self, name):
        self.wire.host("server", "10.0.0.1").listen("tcp:80", Factory.forProtocol(Protocol))
        self.wire.host(name, "10.0.0.2").connect("tcp:server:80", Factory.forProtocol(Protocol))

    def test_connectionOfPlugin(self):
        """C{assert_released} fails if the plugin's host, C{test}, still has an open connection."""
        self.connect_from("test")
        self.assertRaises(self.failureException, self.assert_released)

    def test_connectionOfOtherHosts(self):
        """C{assert_released} ignores an open connection between other hosts than the plugin's."""
        self.connect_from("relay")
        self.assert_released()

    def test_timerInGlobalReactor(self):
        """A timer that is not a web server's remains after the test, so that trial can report it."""

        class Leaking(SimulatedHosts, SynchronousTestCase):
            def runTest(self):
                self.wire.host("test", "10.0.0.1")
                self.timer = reactor.callLater(3600, lambda: None)

        case = Leaking()
        case.run(TestResult())
        self.assertTrue(case.timer.active())
        case.timer.cancel()
