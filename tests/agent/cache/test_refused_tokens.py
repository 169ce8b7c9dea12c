"""A cached response ends with the permission for it."""

from unittest.mock import Mock

from twisted.internet.defer import fail
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.secured import LoggingTestCase, acl, ask
from txconsul.agent.cache.sorted_queries import read_for_client
from txconsul.api.methods.all_methods import METHODS
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import NoKnownServers, PermissionDenied
from txconsul.records.query import Context


class ExpiryTests(LoggingTestCase):
    def test_duringOutage(self):
        """A token that expires while no server responds cannot read its cached response any more."""
        cluster = self.start(1, 1, acl=acl())
        server, client = cluster["server1"], cluster["client1"]
        secret = ask(server, "PUT", "acl/token", {"ExpirationTTL": "1m"}).json()["SecretID"]
        statuses = [ask(client, "GET", "catalog/service/web?cached", secret=secret).status]
        server.kill()
        for seconds in (5, 60):
            cluster.advance(seconds)
            statuses.append(ask(client, "GET", "catalog/service/web?cached", secret=secret).status)
        self.assertEqual([status == 200 for status in statuses], [True, True, False])


class SortedQueryTests(SynchronousTestCase):
    """The shared result of a prepared query is cached, and the request for a client's own order fails."""

    def read(self, error):
        method, self.shared = METHODS["PreparedQuery.Execute"], ReadResponse(1, Mock(near_client=True))
        read = Mock(side_effect=[self.shared, fail(error)])
        return read_for_client(read, method.cached_as, method.request(), Context(), lambda: False)

    def test_outage(self):
        """In an outage, the client gets the shared result."""
        self.assertIs(self.successResultOf(self.read(NoKnownServers())), self.shared)

    def test_otherErrors(self):
        """A client does not get a query's shared result after a refusal or an unexpected error."""
        for kind in (PermissionDenied, ValueError):
            self.failureResultOf(self.read(kind()), kind)
