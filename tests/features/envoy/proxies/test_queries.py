"""When a proxy is woken, when it waits for a query, and when it releases what it no longer uses."""

from tests.features.envoy.proxies.scripted_queries import QueriesTestCase
from txconsul.api.methods.catalog.reads import services
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.read_responses import CacheStatus, ReadResponse
from txconsul.errors import NoLeader, PermissionDenied
from txconsul.features.envoy.proxies.queries import COLLECT_SECONDS_MAX, MANY_PENDING
from txconsul.records.catalog.requests import DCSpecificRequest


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
        """A query's error is cleared by a fresh response, but not by a cached one that is 30 seconds old."""
        watch, error = update(self.queries, "dc1"), NoLeader()
        for result in ("value", error):
            self.respond(services, "dc1", result)
        for age, expected in ((30, error), (0, None)):
            self.respond(services, "dc1", "value", cached=CacheStatus(True, age))
            self.assertIs(watch.error, expected)

    def test_pending(self):
        """
        C{was_pending} is true after an update that used a query without a result, but only if that query is awaited.
        """
        for is_awaited in (False, True):
            update(self.queries, "dc1", is_awaited)
            self.assertEqual(self.queries.was_pending(), is_awaited)


class ReleaseTests(QueriesTestCase):
    def test_unanswered(self):
        """
        The stored data of a query that the proxy no longer uses is released only when each awaited query has had a
        result or a denial.
        """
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


class ManyPendingTests(QueriesTestCase):
    def start(self, count):
        """Run an update with so many new queries."""
        self.queries.begin(ALLOW_ALL)
        for number in range(count):
            self.queries.read("services", services, DCSpecificRequest(datacenter=f"dc{number}"))
        finish(self.queries.stop_unused())

    def updates_for_three_results(self):
        """Return how often three first results wake the proxy."""
        for query in [*self.waiting.values()][:3]:
            query.callback(ReadResponse(1, {}))
        self.clock.advance(COLLECT_SECONDS_MAX)
        return self.changed.call_count

    def test_few(self):
        """With few pending queries, each result wakes the proxy."""
        self.start(MANY_PENDING - 1)
        self.assertEqual(self.updates_for_three_results(), 3)

    def test_many(self):
        """With C{MANY_PENDING} queries pending, three first results wake the proxy only once."""
        self.start(MANY_PENDING)
        self.assertEqual(self.updates_for_three_results(), 1)

    def test_overdue(self):
        """
        After C{stop_waiting}, each first result wakes the proxy again, although C{MANY_PENDING} queries are still
        unanswered.
        """
        self.start(MANY_PENDING)
        self.queries.stop_waiting()
        self.start(MANY_PENDING)
        self.assertEqual(self.updates_for_three_results(), 3)

    def test_resultDuringUpdate(self):
        """
        After a first result that the last update has missed, C{last_progress} lies in the future, so the update counts
        as incomplete.
        """
        self.start(1)
        self.respond(services, "dc0", {})
        self.assertGreater(self.queries.last_progress(), self.clock.seconds())
