"""What a client agent forgets with a service, a token or a proxy's query, and what it keeps."""

from random import Random
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.cache.agent_cache import AgentCache
from txconsul.agent.cache.cache_settings import CACHED
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.owners import ItemOwners
from txconsul.agent.stored.response_format import item_key
from txconsul.agent.stored.responses import MESH, StoredResponses
from txconsul.agent.tokens.proxy_tokens import PROXY_SOURCE
from txconsul.api.dns.catalog_lookups import DNS_SOURCE
from txconsul.basics.caching.entry import FetchLimits
from txconsul.basics.sized_cache import Budget
from txconsul.door.read_responses import ReadResponse
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.kv.keys import KeyListRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.testing.cache_disk import CacheDisk

HEALTH = "Health.ServiceNodes"
WEB = ServiceSpecificRequest(datacenter="dc1", service_name="web", options=QueryOptions(use_cache=True))


def never(token):
    return False


class DeletionTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.local = Clock(), LocalState(0.0, False, Random(1))
        self.items = StoredItems(CacheDisk().mount(self.clock), self.clock, self.clock.seconds, "dc1", "id", 3600)
        self.owners = ItemOwners(self.local, tuple, never, self.clock)
        self.responses = StoredResponses(
            self.items, self.owners, "dc1", self.clock, True, has_expired=never, lacks_token=never
        )
        self.items.startService()
        self.owners.startService()
        self.settle()

    def settle(self):
        self.clock.pump([0.002] * 40)

    def test_removedService(self):
        """A service inherits neither the tokens nor the links of a removed one with its ID."""
        for id in ("kept", "removed"):
            self.local.add_service(NodeService(id=id, service=id, kind="terminating-gateway"))
            self.owners.add_token(id, "token")
            self.owners.add_link(id, "db")
        service = self.local.service("removed")
        self.local.remove_service("removed")
        self.owners.forget_removed()
        self.local.add_service(service)
        self.assertEqual((self.owners.of_token("token"), self.owners.of_link("db")), ({"kept"}, {"kept"}))

    def test_refusal(self):
        """A refusal deletes the token's other responses only if this datacenter does not know the token."""
        refused, other = (HEALTH, b"refused", "token"), (HEALTH, b"other", "token")
        for datacenter, is_unknown, kept in (("dc1", False, [other]), ("dc2", True, [other]), ("dc1", True, [])):
            for key in (refused, other):
                self.items.put(MESH, item_key(key), b"data")
            self.settle()
            self.responses.delete(refused, ServiceSpecificRequest(datacenter=datacenter), is_unknown)
            self.settle()
            self.assertEqual(self.items.keys(MESH), [*map(item_key, kept)])

    def cache_after_read(self, source):
        door = Mock()
        door.call = lambda method, request, context: (
            Deferred() if request.options.min_query_index else ReadResponse(5, ())
        )
        cache = AgentCache(
            door, CACHED, self.clock, Random(1), FetchLimits(), 300, 600, Budget(), never, never, self.responses
        )
        reading = cache.call(HEALTH, WEB, Context(source=source))
        self.settle()
        self.successResultOf(reading)
        return cache

    def test_sharedWithDNS(self):
        """A response that a proxy releases stays cached if DNS uses it."""
        for source, kept in ((PROXY_SOURCE, 0), (DNS_SOURCE, 1)):
            cache = self.cache_after_read(source)
            cache.release("", HEALTH, WEB)
            self.assertEqual(len(cache), kept)

    def test_notCached(self):
        """Releasing a read of the names of keys, which is never cached, leaves the cache's other entry in place."""
        cache = self.cache_after_read(PROXY_SOURCE)
        cache.release("", "KVS.ListKeys", KeyListRequest())
        self.assertEqual(len(cache), 1)
