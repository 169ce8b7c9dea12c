"""The queries of a proxy at a client agent, with responses that the test gives."""

from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.steps import finish
from txconsul.door.read_responses import ReadResponse
from txconsul.features.envoy.proxies.queries import Queries, SharedWatches


class QueriesTestCase(SynchronousTestCase):
    """
    A proxy in C{dc1}, with ACLs.

    @ivar waiting: the queries without a response, by method and datacenter.
    """

    def setUp(self):
        self.clock, self.waiting, self.door, self.changed = Clock(), {}, Mock(call=self._call), Mock()
        sources = Mock(clock=self.clock, door=self.door, datacenter="dc1", uses_tokens=True, reachable=None)
        sources.has_state_of.return_value = False
        self.watches = SharedWatches(sources)
        self.queries = self.new_stream()

    def new_stream(self):
        """Return the queries of another stream of the proxy."""
        queries = Queries("proxy", "token", self.watches, lambda: self.changed())
        self.addCleanup(lambda: finish(queries.stop_in_steps()))
        return queries

    def _call(self, method, request, context):
        query = self.waiting[method, request.datacenter] = Deferred()
        return query

    def respond(self, method, datacenter, result, index=1, **metadata):
        """End a query with a value or an error, and wait until the next one is sent."""
        query = self.waiting.pop((method.name, datacenter))
        if isinstance(result, Exception):
            query.errback(result)
        else:
            query.callback(ReadResponse(index, result, **metadata))
        self.clock.advance(10)
