"""A real Consul server restores a snapshot that has keys with a time of expiry."""

import json

from twisted.internet.defer import Deferred

from tests.interop.consul_server import ConsulServerTestCase
from txconsul.testing import MemoryCluster


class SnapshotTests(ConsulServerTestCase):
    """The field of txconsul's own does not disturb it."""

    def test_expiringKeys(self) -> Deferred[None]:
        """Consul restores all keys from our snapshot, including one with a TTL, as ordinary keys."""
        ours = MemoryCluster().start()["server1"]
        ours.ask("PUT", "/v1/txconsul/kv/a?ttl=1s&flags=7", "1")
        ours.ask("PUT", "/v1/kv/b", "2")
        wanted = ours.ask("GET", "/v1/kv/?recurse").json()
        archive = ours.ask("GET", "/v1/snapshot").body

        async def restored() -> None:
            await self.start_real(bootstrap=True)
            await self.put("c", b"3")
            await self.http("PUT", "/v1/snapshot", archive)
            self.assertEqual(json.loads(await self.http("GET", "/v1/kv/?recurse")), wanted)
            await self.put("d", b"4")
            self.assertEqual(await self.http("GET", "/v1/kv/a?raw"), b"1")

        return Deferred.fromCoroutine(restored())
