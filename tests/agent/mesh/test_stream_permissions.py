"""A proxy needs its permissions for as long as it is connected."""

from functools import partial
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.endpoints.acl.permitted import permitted
from txconsul.agent.mesh import xds_stream
from txconsul.agent.mesh.blocking_watch import RETRY, BlockingWatch
from txconsul.agent.mesh.xds_stream import AUTHORIZE_SECONDS, XDSStream
from txconsul.door.authorizer import ALLOW_ALL, TokenUnresolved
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, NoLeader, PermissionDenied, StoredDataDropped
from txconsul.records.catalog.services import NodeService
from txconsul.steps import finish

GATEWAY = SimpleNamespace(service=NodeService(id="proxy", service="gateway", kind="ingress-gateway"))


class StreamTests(SynchronousTestCase):
    """
    The stream of the proxy C{proxy}, whose configuration is never complete.

    @ivar token: the authorizer of its token, or the error of the resolution.
    """

    def connect(self, token, registration=GATEWAY, error=None):
        def snapshot(registration):
            yield
            if error is not None:
                raise error

        self.token, self.clock, self.refusals, self.updates = token, Clock(), [], 0
        self.patch(xds_stream, "ProxyState", Mock(return_value=Mock(snapshot=snapshot)))
        for name in ("Queries", "envoy_version", "named_admin_address"):
            self.patch(xds_stream, name, MagicMock())
        self.context = context = Mock(sources=Mock(clock=self.clock, authorizer=self.resolve))
        context.sources.on_refused.return_value = succeed(None)
        context.rate.request = lambda update: self.clock.callLater(0, update)
        context.rate.slices.queue = self.run_update
        context.registration_source.return_value.get.return_value = registration
        self.stream = XDSStream(Mock(id="proxy"), "secret", context, Mock(), self.refusals.append, Mock())
        self.clock.advance(0)

    def resolve(self, secret):
        if isinstance(self.token, Exception):
            raise self.token
        return self.token

    def run_update(self, steps):
        self.updates += 1
        return maybeDeferred(finish, steps)

    def test_permissions(self):
        """It needs the service of its registration. While it has none, any service is enough."""
        for token, registration, is_refused in (
            (permitted("service:write:gateway"), GATEWAY, False),
            (permitted("service:write:other"), GATEWAY, True),
            (permitted("service:write:other"), None, False),
            (permitted(), None, True),
            (ALLOW_ALL, None, False),
        ):
            self.connect(token, registration)
            self.assertEqual(bool(self.refusals), is_refused)
            self.context.sources.on_refused.assert_not_called()

    def test_changes(self):
        """Other permissions and a deletion end it. An outage does not, and the same permissions cause no update."""
        allowed = permitted("service:write:gateway")
        for token, refusals, updates in (
            (allowed, 0, 1),
            (NoLeader(), 0, 1),
            (permitted(), 1, 2),
            (PermissionDenied(), 1, 1),
        ):
            self.connect(allowed)
            self.token = token
            self.clock.advance(AUTHORIZE_SECONDS)
            self.assertEqual((len(self.refusals), self.updates), (refusals, updates))

    def test_refusedAfterStop(self):
        """A refusal that comes after the stream has ended is dropped."""
        self.connect(TokenUnresolved(known := Deferred()))
        self.stream.stop()
        known.errback(PermissionDenied())
        self.assertEqual(self.refusals, [])

    def test_refusedByServer(self):
        """A server's refusal reaches the disk first. Other errors do not, and a bug is only logged."""
        for error, is_stored, is_refused in (
            (PermissionDenied(), True, True),
            (InvalidRequest(), False, True),
            (ValueError(), False, False),
        ):
            self.connect(ALLOW_ALL, error=error)
            self.assertEqual((self.context.sources.on_refused.called, bool(self.refusals)), (is_stored, is_refused))
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)


class WatchTests(SynchronousTestCase):
    """The value of a query that fails."""

    def test_failures(self):
        """An outage keeps the value, and is reported once. A refusal and too old data discard it, also during one."""
        for last in (PermissionDenied(), StoredDataDropped()):
            clock, seen = Clock(), []
            query = Mock(side_effect=[ReadResponse(1, "value"), NoLeader(), NoLeader(), last, Deferred()])
            watch = BlockingWatch(query, partial(seen.append, None), clock)
            clock.pump([1] * 3)
            self.assertEqual((watch.value, len(seen)), ("value", 2))
            clock.pump([RETRY.pause(1)] * 2)
            self.assertEqual((watch.value, len(seen)), (None, 3))
