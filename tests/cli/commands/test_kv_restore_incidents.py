"""C{kv restore} from the history, after changes of expiry, large deletions and wrong clocks."""

import time
from datetime import UTC, datetime

from tests.agent.cluster.histories import EVENTS, HistoryTestCase
from txconsul.testing.memory_agent import BEGAN_UTC


class IncidentTestCase(HistoryTestCase):
    """The commands have the cluster's time of day."""

    def begin(self, servers=1, clients=0, **events):
        self.start(servers, clients, kv_events=EVENTS | events)
        self.patch(time, "time_ns", lambda: int((BEGAN_UTC + self.cluster.clock.now) * 1e9))

    def now(self):
        """Return the flag for a moment that has no write."""
        self.cluster.advance(0.2)
        moment = datetime.fromtimestamp(BEGAN_UTC + self.cluster.clock.now, UTC)
        self.cluster.advance(0.2)
        return f"-at={moment.isoformat()}"

    def value(self, key):
        response = self.ask("GET", f"kv/{key}?raw")
        return response.body if response.status == 200 else None


class ExpiryTests(IncidentTestCase):
    def setUp(self):
        self.begin()

    def expiry(self):
        return self.read("txconsul/kv?prefix=a")["Keys"][0].get("ExpiresAt") or 0

    def test_row(self):
        """A change of the expiry alone has a row with both times."""
        self.write("txconsul/kv/a?ttl=1h", b"1")
        first = self.expiry()
        self.write("txconsul/kv/a?ttl=1m", b"1")
        row = self.rows("kind=key&content=true")[0]
        self.assertEqual((row["Before"]["ExpiresAt"], row["After"]["ExpiresAt"]), (first, self.expiry()))

    def test_expiredByMistake(self):
        """A lasting key that was given a TTL, and has expired, comes back as a lasting one."""
        self.write("kv/a", b"1")
        at = self.now()
        self.write("txconsul/kv/a?ttl=1s", b"1")
        self.cluster.advance(5)
        self.command(0, "kv", "restore", at, "a")
        self.assertEqual((self.value("a"), self.expiry()), (b"1", 0))

    def test_differs(self):
        """A key with another expiry differs. C{-overwrite} gives it the former one, and then it is unchanged."""
        for former, wrong in ("kv/a", "1h"), ("txconsul/kv/a?ttl=2h", "1m"), ("txconsul/kv/a?ttl=2h", ""):
            self.write(former, b"1")
            expiry, at = self.expiry(), self.now()
            self.write(f"txconsul/kv/a?ttl={wrong}" if wrong else "kv/a", b"1")
            self.assertIn("Differs: a", self.command(2, "kv", "restore", at, "a"))
            self.command(0, "kv", "restore", "-overwrite", at, "a")
            self.assertApproximates(self.expiry(), expiry, 100)
            self.assertIn("1 unchanged", self.command(0, "kv", "restore", at, "a"))

    def test_renewed(self):
        """A key that was renewed beyond its former expiry stays, and the output says so."""
        self.write("txconsul/kv/a?ttl=5s", b"1")
        at = self.now()
        self.write("txconsul/kv/a?ttl=1h", b"1")
        self.cluster.advance(10)
        self.assertIn("Expired: a: the present key stays", self.command(0, "kv", "restore", "-overwrite", at, "a"))
