"""Which connections a service refuses or closes, as when the CA's old roots are dropped."""

from unittest.mock import AsyncMock, Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.mesh import admission
from txconsul.client.mesh.admission import REVIEW_SECONDS, CallerAdmission
from txconsul.errors import PermissionDenied


class AdmissionTests(SynchronousTestCase):
    """The intentions allow all callers. The closing mark is 1 at first."""

    def setUp(self):
        self.clock, self.credentials = Clock(), Mock(closing_mark=1)
        self.inbound = Mock(present=lambda: (self.credentials, None), denial=AsyncMock(return_value=""))
        self.inbound.calls.open, self.inbound.has_outdated_intentions = {}, bool
        self.inbound.closing_mark = lambda: self.credentials.closing_mark
        self.patch(admission, "InboundState", lambda connection, identity: self.inbound)
        self.patch(admission, "uris_of", lambda certificate: [])
        self.admission = CallerAdmission(Mock(), Mock(), self.clock, Mock())
        self.admission.running = True

    def admit(self, closing_mark):
        """Return a connection that was verified with the roots of a closing mark, and the result of its admission."""
        transport = Mock()
        transport.getHandle().get_context().get_app_data.return_value = closing_mark
        return transport, Deferred.fromCoroutine(self.admission.admit(transport, 0))

    def review(self):
        self.admission._schedule_review()
        self.clock.advance(REVIEW_SECONDS)

    def test_dropDuringHandshake(self):
        """A caller that was verified by roots which have been dropped since is refused."""
        self.failureResultOf(self.admit(0)[1], PermissionDenied)

    def test_openConnections(self):
        """A drop closes the connections from before it, and no later one."""
        earlier, _ = self.admit(1)
        self.credentials.closing_mark = 2
        later, _ = self.admit(2)
        self.review()
        self.assertEqual([one.abortConnection.call_count for one in (earlier, later)], [1, 0])

    def test_lostDuringReview(self):
        """A connection that is lost while its caller is judged is not closed again."""
        transport, _ = self.admit(1)
        self.inbound.denial.side_effect = lambda *question: self.admission.release(transport) or "denied"
        self.review()
        transport.abortConnection.assert_not_called()

    def test_denied(self):
        """A caller that the intentions deny is refused."""
        self.inbound.denial.return_value = "denied"
        self.failureResultOf(self.admit(1)[1], PermissionDenied)

    def test_drain(self):
        """A draining service follows the roots and intentions until its last connection is lost, and stops once."""
        transport, _ = self.admit(1)
        self.admission.drain()
        stops = self.inbound.stop.call_count
        self.admission.release(transport)
        self.admission.drain()
        self.assertEqual((stops, self.inbound.stop.call_count), (0, 1))
