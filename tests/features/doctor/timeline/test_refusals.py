"""Which error the timeline of a datacenter reports."""

from unittest.mock import Mock

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import NoLeader, NotFound, PermissionDenied, RemoteError, Unavailable
from txconsul.features.doctor.timeline import collector
from txconsul.records.operator.timeline import ServerTimeline, TimelineRequest
from txconsul.serf.messages import MemberStatus


class RefusalTests(SynchronousTestCase):
    """Two servers, of which this one fails."""

    def collect(self, own_error, other):
        self.patch(collector, "call_method", lambda *arguments: fail(own_error))
        routing, context = Mock(forwarder=Mock(ask=Mock(return_value=other))), Mock(clock=Clock())
        timelines = collector.TimelineCollector(None, Mock(), routing, context, lambda: 0)
        server = Mock(status=MemberStatus.ALIVE)
        server.name = "other"
        return Deferred.fromCoroutine(timelines._ask_all([server], TimelineRequest(limit=1)))

    def test_refused(self):
        """One server's refusal of the token is final, whatever the other server responds."""
        refused = self.collect(PermissionDenied(), succeed(ServerTimeline(node="other")))
        self.failureResultOf(refused, PermissionDenied)

    def test_outage(self):
        """
        If one server fails for lack of a leader, the other server's timeline is returned. If both fail, the error says
        that no server has responded.
        """
        timeline = self.successResultOf(self.collect(NoLeader(), succeed(ServerTimeline(node="other"))))
        self.assertEqual(timeline.servers, ("other",))
        failure = self.failureResultOf(self.collect(NoLeader(), fail(NoLeader())), Unavailable)
        self.assertIn("No server has responded", str(failure.value))

    def test_olderReleases(self):
        """If no server knows the RPC for timelines, the request fails with L{NotFound}."""
        unknown = RemoteError("rpc: can't find method Operator.Timeline")
        self.failureResultOf(self.collect(unknown, fail(unknown)), NotFound)
