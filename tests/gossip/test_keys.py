"""Key queries that overlap."""

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import Unavailable
from txconsul.gossip.keys import KeyQueries


class OverlapTests(SynchronousTestCase):
    """L{KeyQueries} while the installation of a key gets no responses."""

    def setUp(self):
        self.sent = []
        self.queries = KeyQueries(self.do, None)
        self.queries.start("install", b"new", 0)

    def do(self, verb):
        self.sent.append(Deferred())
        return self.sent[-1]

    def test_otherKey(self):
        """A query to use the old key is sent at once, without waiting for the query that is in progress."""
        self.queries.start("use", b"old", 0)
        self.assertEqual(len(self.sent), 2)

    def test_stop(self):
        """A waiting use of the key fails when the pool stops."""
        using = self.queries.start("use", b"new", 0)
        self.queries.stop()
        self.failureResultOf(using, Unavailable)
