"""Which agent a client asks first after failures. L{tests.client.test_connection} has whole clusters."""

from types import SimpleNamespace

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock, deferLater
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.agents.failover import PAUSE_SECONDS, Failover
from txconsul.client.errors import Refused, Unreachable
from txconsul.errors import NoLeader


class FailoverTests(SynchronousTestCase):
    def failover(self, agents):
        """Return the failover among a number of agents that have no leader."""
        self.clock = clock = Clock()
        runtime = SimpleNamespace(
            seconds=clock.seconds, sleep=lambda seconds: deferLater(clock, seconds), spawn=Deferred.fromCoroutine
        )
        agent = SimpleNamespace(request=lambda *request: succeed(SimpleNamespace(status=500)))
        return Failover(runtime, [agent] * agents)

    def test_lateFailure(self):
        """After agents 0 and 1 have failed, a late second failure of agent 0 leaves the client at agent 2."""
        failover = self.failover(3)
        for number in (0, 1, 0):
            failover.leave(number, Unreachable("no response"))
        self.assertEqual(failover.current, 2)

    def test_onlyAgent(self):
        """A client's only agent is not probed."""
        self.failover(1).leave(0, Refused(500, NoLeader.text))
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_stillNoLeader(self):
        """The client does not return to an agent that still has no leader."""
        failover = self.failover(2)
        failover.leave(0, Refused(500, NoLeader.text))
        self.clock.advance(PAUSE_SECONDS)
        self.assertEqual(failover.current, 1)
