"""A bug in a read that a write has woken fails only that read."""

from tests import slow
from tests.clusters import MemoryClusterTestCase
from txconsul.door.cached_reads import Views
from txconsul.state.kv.keys import KVStore
from txconsul.state.kv_events.history import EventHistory


def _bug(*arguments):
    raise ZeroDivisionError("a planted bug")


@slow
class WokenReadTests(MemoryClusterTestCase):
    def setUp(self):
        self.start(3, 1, configuration={"kv_events": {"enabled": True}})
        self.leader = self.cluster.leader()
        self.leader.ask("PUT", "/v1/kv/a", b"1")
        self.index = self.leader.ask("GET", "/v1/kv/a").json()[0]["ModifyIndex"]

    def wake(self, target, owner, method):
        """Let a read wait at each agent, plant the bug, and write. Return the responses of the reads."""
        reads = [agent.request("GET", f"/v1/{target}") for agent in self.cluster.agents.values()]
        self.cluster.advance(1)
        planted = self.patch(owner, method, _bug)
        self.assertEqual(self.leader.ask("PUT", "/v1/kv/a", b"2").status, 200)
        responses = [self.cluster.result(read, 30) for read in reads]
        planted.restore()
        self.cluster.advance(1)
        self.assertEqual({one.ask("GET", "/v1/kv/a?raw&stale").body for one in self.cluster.servers}, {b"2"})
        logged = self.flushLoggedErrors(ZeroDivisionError)
        self.assertEqual({"in _bug" in failure.getTraceback() for failure in logged}, {True})
        return responses

    def test_key(self):
        """The blocking query for a key gets status 500."""
        self.assertEqual([one.status for one in self.wake(f"kv/a?index={self.index}", KVStore, "get")], [500] * 4)

    def test_list(self):
        """A stale query for a list gets status 500."""
        responses = self.wake(f"kv/?recurse&stale&index={self.index}", KVStore, "list")
        self.assertEqual([one.status for one in responses], [500] * 4)

    def test_events(self):
        """A request for the next events gets status 500."""
        responses = self.wake(f"txconsul/kv/events?from={self.index}&wait=1m", EventHistory, "read")
        self.assertEqual([one.status for one in responses], [500] * 4)

    def test_invalidation(self):
        """A bug in the invalidation of views still stops the server, which would otherwise serve old data."""
        views = next(cache for cache in self.leader.agent.server.machine.store.caches if isinstance(cache, Views))
        self.patch(views, "invalidate", _bug)
        self.leader.request("PUT", "/v1/kv/a", b"2").addErrback(lambda _: None)
        self.cluster.advance(1)
        self.flushLoggedErrors()
        self.assertFalse(self.leader.is_up)
