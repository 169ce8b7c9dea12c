"""Tests for L{txconsul.api.http.request_resolver}."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.http.asking import settings
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.request_resolver import RequestResolver
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.errors import TxconsulError
from txconsul.metrics.metrics import Metrics
from txconsul.records.query import Context

PARTS = [*b"a b self register / / . .. % %2F %2e %41 %00 \x7f \xff \xc3\xa4 + # ; ? secret".split(), b" ", b"\n"]
PARTS += b"name name/ exact deregister/ maintenance /execute".split()  # routes below other routes
QUERIES = [
    b"",
    b"",
    b"?",
    b"?raw",
    b"?keys&recurse",
    b"?stale&dc=x",
    b"?token=t&pretty",
    b"?index=x",
    b"?passing&tag=a",
    b"?cas=1&flags=2",
    b"?ns=a",
    b"?a;b",
]


def outcome(resolver: RequestResolver, verb: bytes, target: bytes) -> object:
    """The result for a target, or its error."""
    try:
        return resolver.resolve(verb, target, Context(token="header"))
    except TxconsulError as error:
        return type(error), str(error), vars(error)


@slow
class CacheTests(SynchronousTestCase):
    """Requests with the same route and query share a cached call."""

    def test_sameAsWithoutCache(self) -> None:
        """After a request with another name, each target has the result that it has without a cache."""
        random, metrics = Random(25), Metrics()
        api = APIDispatcher(None, settings(blocked=["/v1/kv/secret", "/v1/health/service/ab"]), ())

        api.budget.change(1 << 40)
        cached, uncached = (RequestResolver(api, ROUTES_WITH_ACL, metrics) for _ in range(2))
        self.patch(uncached, "_match_name", lambda target: None)
        paths = [route.path for route in ROUTES_WITH_ACL if route.path.endswith(b"/")] + [b"/v1/kv/"] * 50
        for _ in range(5000):
            verb = random.choice([b"GET", b"GET", b"PUT", b"DELETE", b"OPTIONS"])
            path, query = random.choice(paths), random.choice(QUERIES)
            target = path + b"".join(random.choices(PARTS, k=random.randrange(4))) + query
            outcome(cached, verb, path + b"other" + query)
            uncached._cache.clear()
            self.assertEqual(outcome(cached, verb, target), outcome(uncached, verb, target), (verb, target))

    def test_namesShareOneEntry(self) -> None:
        """
        Requests that differ only in the name at the end of the path share one cache entry, and a long target gets none.
        """
        resolver = RequestResolver(APIDispatcher(None, settings(), ()), ROUTES_WITH_ACL, Metrics())
        for number in range(10):
            outcome(resolver, b"GET", b"/v1/kv/%d/a.b?stale" % number)
            outcome(resolver, b"GET", b"/v1/health/service/web-%d?passing" % number)
            outcome(resolver, b"GET", b"/v1/acl/role/%d" % number)
            outcome(resolver, b"GET", b"/v1/kv/a?" + b"x" * 1000)
        self.assertEqual(len(resolver._cache), 3)
