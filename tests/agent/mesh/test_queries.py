"""When a proxy is woken, when it waits for a query, and when it releases what it no longer uses."""

from tests.agent.mesh.scripted_queries import QueriesTestCase
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.read_responses import CacheStatus
from txconsul.endpoints.catalog.reads import services
from txconsul.errors import NoLeader, PermissionDenied
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.steps import finish


def update(queries, datacenter, is_awaited=True):
    """Run an update that uses only the services of one datacenter, and return their query."""
    queries.begin(ALLOW_ALL)
    query = queries.blocking(services, DCSpecificRequest(datacenter=datacenter))
    return queries.watch(datacenter, query, is_awaited=is_awaited)


def release(queries):
    finish(queries.stop_unused())
    finish(queries.release_unused())


class ResultTests(QueriesTestCase):
    def test_sameValue(self):
        """A new index with the same value does not wake the proxy."""
        update(self.queries, "dc1")
        for index in (1, 2):
            self.respond(services, "dc1", "value", index)
        self.changed.assert_called_once()

    def test_endOfError(self):
        """A response ends an error only if the cache has not kept it from before the outage."""
        watch, error = update(self.queries, "dc1"), NoLeader()
        for result in ("value", error):
            self.respond(services, "dc1", result)
        for age, expected in ((30, error), (0, None)):
            self.respond(services, "dc1", "value", cached=CacheStatus(True, age))
            self.assertIs(watch.error, expected)

    def test_pending(self):
        """An update waits for the first result of an awaited query."""
        for is_awaited in (False, True):
            update(self.queries, "dc1", is_awaited)
            self.assertEqual(self.queries.was_pending(), is_awaited)


class ReleaseTests(QueriesTestCase):
    def test_unanswered(self):
        """Unused data stays while an awaited query has neither a result nor a denial."""
        for results, is_awaited, is_released in (
            ([], True, False),
            ([], False, True),
            ([NoLeader()], True, False),
            ([PermissionDenied()], True, True),
            (["value", None], True, True),
            (["value", NoLeader()], True, True),
        ):
            self.setUp()
            update(self.queries, "dc1")
            update(self.queries, "dc2", is_awaited)
            for result in results:
                self.respond(services, "dc2", result)
            release(self.queries)
            self.assertEqual(self.door.stop_keeping.called, is_released, results)

    def test_twoStreams(self):
        """Stored data stays until the proxy's last stream no longer uses it."""
        streams = self.queries, self.new_stream()
        for queries in streams:
            update(queries, "dc1")
        for queries, is_released in zip(streams, (False, True), strict=True):
            queries.begin(ALLOW_ALL)
            release(queries)
            self.assertEqual(self.door.stop_keeping.called, is_released)
