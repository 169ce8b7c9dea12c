"""Which connections to upstreams are closed when the CA's old roots are dropped."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.mesh.upstream_connections import UpstreamConnections


class ClosingTests(SynchronousTestCase):
    def setUp(self):
        self.connections, self.earlier, self.later = UpstreamConnections(), Mock(), Mock()
        self.connections.add(self.earlier, 1)
        self.connections.add(self.later, 2)
        self.connections.close_before(2)

    def test_laterStays(self):
        """A drop does not close a connection that the remaining root has verified."""
        self.later.abortConnection.assert_not_called()

    def test_closedOnce(self):
        """An earlier connection is closed once, however often the same roots arrive."""
        self.connections.close_before(2)
        self.earlier.abortConnection.assert_called_once()
