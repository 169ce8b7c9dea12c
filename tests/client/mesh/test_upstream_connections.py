"""When the connections to upstreams are closed after the CA's old roots are dropped."""

from unittest.mock import Mock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.client.mesh.roots import NEW, OLD, roots_with, verified_by
from txconsul.client.mesh.lockout import CALLER_SECONDS
from txconsul.client.mesh.upstream_connections import UpstreamConnections


class ClosingTests(SynchronousTestCase):
    def setUp(self):
        self.clock = Clock()
        self.connections = UpstreamConnections(self.clock)
        self.old, self.renewed = self.add(OLD), self.add(NEW)
        self.connections.review(roots_with(NEW, mark=1))

    def add(self, root):
        self.connections.add(connection := Mock(), verified_by(root))
        return connection

    def test_wait(self):
        """A connection that is locked out stays open at first, so that its running requests can end."""
        self.clock.advance(CALLER_SECONDS - 0.1)
        self.old.abortConnection.assert_not_called()

    def test_renewedStays(self):
        """A drop does not close a connection that the remaining root has verified."""
        self.clock.advance(60)
        self.renewed.abortConnection.assert_not_called()

    def test_closedOnce(self):
        """A connection is closed once and in time, however often the roots change meanwhile."""
        for mark in range(2, 12):
            self.connections.review(roots_with(NEW, mark=mark))
            self.clock.advance(CALLER_SECONDS / 10)
        self.assertEqual((self.old.abortConnection.call_count, self.clock.getDelayedCalls()), (1, []))

    def test_dropDuringHandshake(self):
        """A new connection is closed at once if its own root was dropped during its handshake."""
        self.assertEqual([self.add(root).abortConnection.called for root in (OLD, NEW)], [True, False])
