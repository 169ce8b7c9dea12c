"""Programs that read their settings with C{consistency="kept"}."""

from dataclasses import dataclass

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk


@dataclass
class Settings:
    workers: int = 4
    banner: str = "none"


@slow
class KeptTests(ClientTestCase):
    """The program has no token, and C{web/workers} is 8."""

    def setUp(self):
        self.cluster = MemoryCluster(1, 1)
        self.agent, self.server = self.cluster["client1"], self.cluster["server1"]
        self.disk = self.agent.cache_disk = CacheDisk()
        self.addCleanup(self.cluster.stop)
        self.cluster.start().advance(3)
        self.kv = Program(self.cluster, "program", "client1").client.kv
        self.result(self.kv.put("web/workers", "8"))

    def watch(self):
        watch = self.kv.watch_config("web/", Settings, consistency="kept")
        return watch, self.result(anext(watch))

    def restart_agent(self):
        self.cluster.advance(1)
        self.agent.kill()
        self.agent.start()
        self.cluster.advance(10)

    def test_startInOutage(self):
        """A program starts in an outage with a default for a missing key. The age grows, and falls afterwards."""
        self.watch()
        self.server.kill()
        self.restart_agent()
        watch, settings = self.watch()
        first_age, following = watch.age, self.start(anext(watch))
        self.cluster.advance(20)
        self.assertEqual((settings, 1 <= first_age < watch.age < 60), (Settings(8), True))
        self.server.start()
        self.cluster.until(lambda: watch.age == 0, 60)
        self.result(self.kv.put("web/workers", "9"))
        self.assertEqual(self.result(following, 1), Settings(9))

    def test_storedAnew(self):
        """A running watch stores all that the next start needs again, after its agent has restarted."""
        following = self.start(anext(self.watch()[0]))
        self.addCleanup(lambda: following.addErrback(lambda _: None).cancel())
        with self.assertLogs("txconsul.client"):
            self.restart_agent()
            self.server.kill()
            self.restart_agent()
            self.assertEqual(self.watch()[1], Settings(8))

    def test_expiringSetting(self):
        """A running watch does not replace a setting that expires by its default in an outage."""
        self.result(self.kv.put("web/banner", "sale", ttl=3600))
        watch, settings = self.watch()
        following = self.start(anext(watch))
        with self.assertLogs("txconsul.client"):
            self.server.kill()
            self.cluster.advance(60)
        self.assertEqual((settings, following.called, watch.age > 1), (Settings(8, "sale"), False, True))
        following.addErrback(lambda _: None).cancel()

    def test_deletedKeys(self):
        """The reads that verify the deletions in a folder are not kept, since they would use up the token's limit."""
        watch = self.kv.watch_config("web/", consistency="kept")
        self.result(self.kv.put("web/b", "1"))
        self.result(anext(watch))
        self.result(self.kv.delete("web/b"))
        self.result(anext(watch))
        self.cluster.advance(1)
        self.assertEqual(sum(name.startswith("keys-") for name in self.disk.contents), 1)

    def test_singleReads(self):
        """C{get}, C{get_all} and C{watch} work in an outage, and their results have an age."""

        def read():
            (listed,) = self.result(self.kv.get_all("web/", consistency="kept"))
            watched = self.result(anext(self.kv.watch("web/workers", consistency="kept")))
            return listed, watched, self.result(self.kv.get("web/workers", consistency="kept"))

        self.assertEqual({entry.age for entry in read()}, {0})
        self.server.kill()
        self.restart_agent()
        self.assertEqual({(entry.value, 1 <= entry.age < 60) for entry in read()}, {(b"8", True)})

    def test_notKept(self):
        """A client warns once if its agent does not keep keys."""
        kv = Program(self.cluster, "other", "server1").client.kv
        with self.assertLogs("txconsul.client") as logs:
            for _ in range(2):
                self.assertEqual(self.result(kv.get("web/workers", consistency="kept")).value, b"8")
            self.result(anext(kv.watch("web/banner", consistency="kept")))
        self.assertEqual(["does not keep /v1/kv/web/workers" in line for line in logs.output], [True])

    def test_otherReads(self):
        """A scan cannot be kept."""
        self.assertRaises((ValueError, TypeError), self.kv.scan, "web/", consistency="kept")
