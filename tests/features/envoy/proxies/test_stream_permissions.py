"""A proxy needs its permissions for as long as it is connected."""

from functools import partial
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.acl.permitted import permitted
from txconsul.agent.cache.leaves.leaf_certificates import LeafCertificates
from txconsul.agent.mesh.blocking_watch import RETRY, BlockingWatch
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL, TokenUnresolved
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, NoLeader, PermissionDenied, StoredDataDropped
from txconsul.features.envoy import xds_server, xds_stream
from txconsul.features.envoy.proxies import registered_proxies
from txconsul.features.envoy.proxies.kinds import mesh_gateway_peering, terminating_gateway
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.xds_stream import AUTHORIZE_SECONDS, XDSStream
from txconsul.records.catalog.services import NodeService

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
        self.context = context = Mock(
            sources=Mock(clock=self.clock, authorizer=self.resolve), entrance=Mock(requests=0), registered=MagicMock()
        )
        context.sources.on_refused.return_value = succeed(None)
        context.first_rate.request = lambda update: self.clock.callLater(0, update)
        context.first_rate.slices.queue = self.run_update
        context.registration_source.return_value.get.return_value = registration
        self.stream = XDSStream(Mock(id="proxy"), "secret", context, Mock(), self.refusals.append, MagicMock())
        self.clock.advance(0)

    def resolve(self, secret):
        if isinstance(self.token, Exception):
            raise self.token
        return self.token

    def run_update(self, steps):
        self.updates += 1
        return maybeDeferred(finish, steps)

    def test_permissions(self):
        """
        An Envoy stream is refused unless its token may write the proxy's service. While the proxy is not registered,
        write permission for any service is enough.
        """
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

    @slow
    def test_changes(self):
        """
        The periodic check of a stream's token refuses the stream if the token has lost its permissions or is denied. An
        outage of the servers or unchanged permissions cause neither a refusal nor an update.
        """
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
        """
        A denial during an update refuses the stream and is passed to C{on_refused}. An invalid request only refuses the
        stream, and an unexpected exception is only logged.
        """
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
        """
        A watch keeps its value during an outage and notifies its listener of the outage once. A later denial, or the
        expiry of the stored data, clears the value and notifies again.
        """
        for last in (PermissionDenied(), StoredDataDropped()):
            clock, seen = Clock(), []
            query = Mock(side_effect=[ReadResponse(1, "value"), NoLeader(), NoLeader(), last, Deferred()])
            watch = BlockingWatch(query, partial(seen.append, None), clock)
            clock.pump([1] * 3)
            self.assertEqual((watch.value, len(seen)), ("value", 2))
            clock.pump([RETRY.pause(1)] * 2)
            self.assertEqual((watch.value, len(seen)), (None, 3))


class QueryTests(SynchronousTestCase):
    """What the agent reads for a proxy. It may have the certificates from a time when the token was allowed."""

    def test_terminatingGateway(self):
        """A terminating gateway gets the data of a service only with C{service:write}."""
        links = [SimpleNamespace(service=SimpleNamespace(name=name)) for name in "ab"]
        self.patch(terminating_gateway, "gateway_services", lambda queries, name: links)
        queries = Mock(authorizer=permitted("service:write:a service:read:b"))
        queries.cached = lambda _, name, link: SimpleNamespace(name=name, jwt_providers={})
        snapshot = finish(terminating_gateway.collect(queries, GATEWAY))
        self.assertEqual(([*snapshot.linked], snapshot.refused), (["a"], ["b"]))

    def test_meshGateway(self):
        """A mesh gateway gets its certificate only with C{mesh:write}."""
        self.patch(mesh_gateway_peering, "or_envoys_own", lambda queries, issued, name: issued)
        for permission, expected in (("mesh:write", "leaf"), ("mesh:read", None)):
            queries = Mock(authorizer=permitted(permission), result=Mock(return_value="leaf"))
            self.assertEqual(mesh_gateway_peering._certificate(queries), expected)

    def test_required(self):
        """A denied query returns C{None}, or raises L{PermissionDenied} if it is marked as required."""
        watches = Mock(subscribe=Mock(return_value=Mock(error=PermissionDenied(), value=None)))
        queries = Queries("proxy", "secret", watches, Mock())
        self.assertIsNone(queries.result("name", Mock()))
        self.assertRaises(PermissionDenied, queries.result, "name", Mock(), required=True)

    def disconnected(self, resolve):
        """Return a function that updates a proxy without a stream, and returns whether that read anything."""
        state = MagicMock()
        self.patch(registered_proxies, "registered_proxy", lambda sources, id: GATEWAY)
        self.patch(registered_proxies, "ProxyState", Mock(return_value=state))
        self.patch(registered_proxies, "Queries", MagicMock())
        watches = Mock(sources=Mock(authorizer=resolve))
        proxy = registered_proxies._ProxyQueries("proxy", lambda: [("secret", False)], watches, Mock(), Mock())
        return lambda: finish(proxy._run_queries()) or state.snapshot.called

    def test_disconnected(self):
        """Nothing is read in advance for a proxy whose token may not write its service."""
        for permission, is_read in (("service:write:gateway", True), ("service:read:gateway", False)):
            self.assertEqual(self.disconnected(Mock(return_value=permitted(permission)))(), is_read)

    def test_unresolved(self):
        """
        If resolving the token of a proxy without an Envoy fails for lack of a leader, the next update reads the proxy's
        data. After a denial, it does not.
        """
        for error, is_read in ((NoLeader(), True), (PermissionDenied(), False)):
            known = Deferred()
            update = self.disconnected(Mock(side_effect=[TokenUnresolved(known), ALLOW_ALL]))
            update()
            known.errback(error)
            self.assertEqual(update(), is_read)


class RequestSizeTests(SynchronousTestCase):
    """The bytes that a stream may send."""

    def test_large(self):
        """
        An Envoy stream that sends 1 GiB is denied, unless its token may write some service or ACLs allow everything.
        """
        for token, is_refused in (
            (ALLOW_ALL, False),
            (permitted("service:write:a"), False),
            (permitted("service:read:a"), True),
        ):
            context = Mock(sources=Mock(authorizer=Mock(return_value=token)))
            envoy = xds_server._Envoy(Mock(metadata={}), context, MagicMock(), Mock())
            outcome = maybeDeferred(envoy._count, 2**30)
            self.failureResultOf(outcome, PermissionDenied) if is_refused else self.successResultOf(outcome)


class StoredCertificateTests(SynchronousTestCase):
    """A certificate that the agent has on its disk."""

    def test_refused(self):
        """A stored certificate is deleted when the servers refuse its renewal, but not when they have no leader."""
        for error, is_deleted in ((PermissionDenied(), True), (NoLeader(), False)):
            leaves = MagicMock()
            LeafCertificates._signing_failed(leaves, Failure(error), Mock(), MagicMock(issued=None))
            self.assertEqual(leaves._stored.delete.called, is_deleted)
