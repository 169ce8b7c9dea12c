"""Which connections a service refuses or closes, as when the CA's old roots are dropped."""

from unittest.mock import AsyncMock, Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.client.mesh.roots import NEW, OLD, chain_to, roots_with
from txconsul.client.mesh import admission
from txconsul.client.mesh.admission import REVIEW_SECONDS, CallerAdmission
from txconsul.errors import PermissionDenied


class AdmissionTests(SynchronousTestCase):
    """The intentions allow all callers. Both roots are trusted at first."""

    def setUp(self):
        self.clock, self.credentials, self.roots = Clock(), Mock(), roots_with(OLD, NEW, mark=0)
        self.inbound = Mock(present=lambda: (self.credentials, None), denial=AsyncMock(return_value=""))
        self.inbound.calls.open, self.inbound.has_outdated_intentions = {}, bool
        self.inbound.trusted_roots = lambda: self.roots
        self.patch(admission, "InboundState", lambda connection, identity: self.inbound)
        self.patch(admission, "uris_of", lambda certificate: [])
        self.admission = CallerAdmission(Mock(), Mock(), self.clock, Mock())
        self.admission.running = True

    def admit(self, root=NEW):
        """Return a connection that a root has verified before any drop, and the result of its admission."""
        transport = Mock()
        transport.getHandle().get_context().get_app_data.return_value = 0
        transport.getHandle().get_verified_chain.return_value = chain_to(root)
        return transport, Deferred.fromCoroutine(self.admission.admit(transport, 0))

    def review(self):
        self.admission._schedule_review()
        self.clock.advance(REVIEW_SECONDS)

    def test_dropDuringHandshake(self):
        """A caller whose handshake began before a drop is refused only if its own root is gone."""
        self.roots = roots_with(NEW, mark=1)
        self.failureResultOf(self.admit(OLD)[1], PermissionDenied)
        self.successResultOf(self.admit(NEW)[1])

    def test_openConnections(self):
        """A drop closes the connections that a dropped root has verified, and no other."""
        transports = [self.admit(root)[0] for root in (OLD, NEW)]
        self.roots = roots_with(NEW, mark=1)
        self.review()
        self.assertEqual([one.abortConnection.call_count for one in transports], [1, 0])

    def test_lostDuringReview(self):
        """A connection that is lost while its caller is judged is not closed again."""
        transport, _ = self.admit()
        self.inbound.denial.side_effect = lambda *question: self.admission.release(transport) or "denied"
        self.review()
        transport.abortConnection.assert_not_called()

    def test_denied(self):
        """A caller that the intentions deny is refused."""
        self.inbound.denial.return_value = "denied"
        self.failureResultOf(self.admit()[1], PermissionDenied)

    def test_drain(self):
        """A draining service follows the roots and intentions until its last connection is lost, and stops once."""
        transport, _ = self.admit()
        self.admission.drain()
        stops = self.inbound.stop.call_count
        self.admission.release(transport)
        self.admission.drain()
        self.assertEqual((stops, self.inbound.stop.call_count), (0, 1))
