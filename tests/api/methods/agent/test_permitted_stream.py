"""What a stream does when the lookup of its token fails later."""

from types import SimpleNamespace

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.agent.permitted_stream import CHECK_SECONDS, PermittedStream
from txconsul.door.authorizer import ALLOW_ALL, TokenUnresolved
from txconsul.errors import NoLeader, PermissionDenied


class LateLookupTests(SynchronousTestCase):
    """A stream has begun to look up its token."""

    def setUp(self):
        self.lookup, self.logged, clock = Deferred(), [], Clock()
        log = SimpleNamespace(warn=lambda key, text, **fields: self.logged.append(text))
        context = SimpleNamespace(clock=clock, log=log, token_resolver=object(), authorizer=self.look_up)
        self.stream = PermittedStream(context, ALLOW_ALL, lambda authorizer: None, lambda: iter([b"line"]))
        clock.advance(CHECK_SECONDS)

    def look_up(self, token):
        raise TokenUnresolved(self.lookup)

    def test_denied(self):
        """The stream ends with a warning if its token is denied."""
        self.lookup.errback(PermissionDenied())
        self.assertEqual(([*self.stream], len(self.logged)), ([], 1))

    def test_outage(self):
        """The stream goes on if the lookup fails for another reason."""
        self.lookup.errback(NoLeader())
        self.assertEqual([*self.stream], [b"line"])

    def test_replaced(self):
        """The stream goes on if the denied token has been replaced meanwhile."""
        self.stream.token = lambda: "new"
        self.lookup.errback(PermissionDenied())
        self.assertEqual([*self.stream], [b"line"])

    def test_closed(self):
        """A stream that has ended meanwhile logs no warning."""
        self.stream.close()
        self.lookup.errback(PermissionDenied())
        self.assertEqual(self.logged, [])
