"""The stored data of a client agent, without the rest of the agent."""

from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock

from tests.agent.cluster.secured import LoggingTestCase
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.stored.cleanup import Cleanup
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.owners import ItemOwners
from txconsul.agent.stored.responses import StoredResponses
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import NoLeader
from txconsul.records.catalog.services import NodeService
from txconsul.records.kv.keys import DirEntry, KeyRequest
from txconsul.testing.cache_disk import CacheDisk

MAX_AGE = 3600


class StorageTestCase(LoggingTestCase):
    """
    Each check of the cluster succeeds in the next turn.

    @ivar leader: empty while there is none.
    @ivar questions: how many requests were sent to it.
    """

    def setUp(self):
        super().setUp()
        self.clock, self.disk, self.leader, self.questions = Clock(), CacheDisk(), "leader", 0
        self.services = ()
        self.restart()

    def restart(self, keeps_keys=True):
        """Start again with the same disk, and without registered services."""
        for service in self.services:
            service.stopService()
        self.settle()
        clock, self.local = self.clock, LocalState(0.0, False, Random(1))
        self.items = items = StoredItems(self.disk.mount(clock), clock, clock.seconds, "dc1", "id", MAX_AGE)
        self.owners = owners = ItemOwners(self.local, tuple, bool, clock)
        self.responses = StoredResponses(
            items, owners, "dc1", clock, False, has_expired=bool, lacks_token=bool, keeps_keys=keeps_keys
        )
        self.callers, self.keys = owners.callers, self.responses.keys
        self.services = (items, owners, Cleanup(items, owners, self.keys, self.ask, "dc1", clock))
        for service in self.services:
            service.startService()
        self.settle()
        items.follow_services(owners.is_owner)
        items.ask_server = lambda: clock.callLater(0, items.on_checked.notify)

    def ask(self, method, request, context):
        self.questions += 1
        if not self.leader:
            raise NoLeader()
        return self.leader

    def settle(self, seconds=0):
        """Advance the time, and let the disk finish."""
        self.clock.pump([seconds] + [0.002] * 10)

    def check(self):
        """Let a server respond."""
        self.items.note_contact()
        self.items.ask_server()
        self.settle()

    def register(self, name, token=""):
        self.local.add_service(NodeService(id=name, service=name), token)
        self.owners.add_service(name)

    def deregister(self, name):
        service = self.local.service(name)
        self.local.remove_service(name)
        self.items.on_service_removed(service)
        self.settle()

    def keep(self, name, *entries, token="token", index=5):
        """Store a server's response for a prefix. Return its key in the agent cache."""
        key, response = ("KVS.List", name.encode(), token), ReadResponse(index, entries or (DirEntry(key=b"a"),))
        storing = Deferred.fromCoroutine(self.keys.store(key, KeyRequest(), response))
        while not storing.called:
            self.clock.advance(0.002)
        self.successResultOf(storing)
        return key
