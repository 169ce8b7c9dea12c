"""What only txconsul has: keys that expire, pages of keys, and their events."""

from typing import Any

from twisted.internet.defer import CancelledError

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import EventsLost, Transaction, Unreachable, Unsupported
from txconsul.testing import MemoryCluster


async def collect(iterator: Any, into: list[Any]) -> list[Any]:
    async for item in iterator:
        into.append(item)
    return into


class ExpiryTests(ClientTestCase):
    """C{put(ttl=)}."""

    def test_expires(self) -> None:
        """A key written with C{ttl} is deleted after that time, and C{flags} and C{cas} work as without it."""
        kv = self.client.kv
        for key in ("a", "events", "a//b"):
            self.assertTrue(self.result(kv.put(key, "1", ttl=2.5, flags=7, cas=0)))
            self.assertFalse(self.result(kv.put(key, "2", ttl=60, cas=0)))
            self.cluster.advance(2)
            self.assertEqual(self.result(kv.get(key)).flags, 7)
            self.cluster.advance(2)
            self.assertIsNone(self.result(kv.get(key)))

    def test_no_time(self) -> None:
        """
        C{put} refuses a C{ttl} that is zero, negative, NaN or infinite. A key with a tiny positive C{ttl} does expire.
        """
        for ttl in (0, -1, float("nan"), float("inf")):
            with self.assertRaisesRegex(ValueError, "ttl"):
                self.result(self.client.kv.put("a", "1", ttl=ttl))
        self.assertTrue(self.result(self.client.kv.put("a", "1", ttl=1e-6)))
        self.cluster.advance(2)
        self.assertIsNone(self.result(self.client.kv.get("a")))


class ScanTests(ClientTestCase):
    """C{scan}."""

    def setUp(self) -> None:
        super().setUp()
        self.names = ["p/a", "p/b &+%", "p/c", "p/d", "p/é"]
        for key in ("o", *self.names, "q"):
            self.result(self.client.kv.put(key, key))

    def test_cursors(self) -> None:
        """A scan has each key once, also if its name is not UTF-8 or looks like an encoded one."""
        for number, key in enumerate(("~hex~61", "~hex~62", "~%FE", "~%FF")):
            self.cluster["server1"].ask("PUT", f"/v1/kv/{key}", str(number))
        self.assertEqual(self.scan("~", page_size=1), ["0", "1", "2", "3"])
        self.assertEqual(self.scan("~", after="~hex~61"), ["1", "2", "3"])

    def scan(self, prefix: str, **options: Any) -> list[str]:
        return [entry.text for entry in self.result(collect(self.client.kv.scan(prefix, **options), []))]

    def test_order(self) -> None:
        """
        C{scan} yields each key of the prefix once and in order, for any page size, also in reverse or after a given
        key. A page size of 0 is refused.
        """
        for size in (1, 2, 5, 1000):
            self.assertEqual(self.scan("/p/", page_size=size), self.names)
        self.assertEqual(self.scan("p/", page_size=2, reverse=True), self.names[::-1])
        self.assertEqual(self.scan("p/", page_size=2, after="p/c"), self.names[3:])
        self.assertEqual(self.scan("none"), [])
        self.assertRaises(ValueError, self.client.kv.scan, "", page_size=0)

    def test_interrupted(self) -> None:
        """After a cancellation and after an error, the iteration continues where it was."""
        scan, seen = self.client.kv.scan("p/", page_size=2), []
        seen += [self.result(anext(scan)), self.result(anext(scan))]
        cancelled = self.start(anext(scan))
        cancelled.cancel()
        self.assertRaises(CancelledError, self.result, cancelled)
        self.cluster.part(["program"], ["server1"])
        self.assertRaises(Unreachable, self.result, anext(scan))
        self.cluster.mend()
        self.assertEqual([entry.key for entry in self.result(collect(scan, seen))], self.names)


class DisabledEventsTests(ClientTestCase):
    """The server keeps no events."""

    def test_error(self) -> None:
        """A request for disabled events is not retried, although its status is 500. The error names the setting."""
        with self.assertRaisesRegex(Unsupported, "kv_events"):
            self.result(anext(self.client.kv.events("")))


@slow
class EventTests(ClientTestCase):
    """A program follows the events through a client agent, and another one writes."""

    def setUp(self) -> None:
        settings = {"kv_events": {"enabled": True}}
        self.cluster = MemoryCluster(servers=3, clients=1, configuration=settings).start()
        self.addCleanup(self.cluster.stop)
        self.program = Program(self.cluster, "program", "client1")
        self.kv = self.program.client.kv
        self.writer = Program(self.cluster, "writer", "client1").client.kv
        self.position = self.result(self.kv.event_position("p/"))

    def take(self, events: Any, count: int) -> list[Any]:
        return [self.result(anext(events)) for _ in range(count)]

    def test_from_now(self) -> None:
        """Without a position, earlier changes are left out. Events have both values."""
        self.result(self.writer.put("p/a", "old"))
        self.cluster.advance(1)
        seen: list[Any] = []
        following = self.start(collect(self.kv.events("p/"), seen))
        self.cluster.advance(1)
        self.result(self.writer.put("other", ""))
        self.result(self.writer.put("p/a", "new", ttl=1))
        self.cluster.advance(5)
        changes = [(event.type, event.key, event.old_value, event.value, event.text) for event in seen]
        self.assertEqual(changes, [("put", "p/a", b"old", b"new", "new"), ("expire", "p/a", b"new", None, "")])
        following.cancel()
        self.assertRaises(CancelledError, self.result, following)

    def test_saved_position(self) -> None:
        """
        Resuming from an event's position yields all later events. From the middle of a transaction, the whole
        transaction is yielded again.
        """
        self.result(self.writer.transact(Transaction().put("p/a", "").put("p/b", "")))
        self.result(self.writer.put("p/c", ""))
        a, b, c = self.take(self.kv.events("p/", after=self.position), 3)
        self.assertEqual((a.key, b.key, c.key, a.index), ("p/a", "p/b", "p/c", b.index))
        self.assertEqual(self.take(self.kv.events("p/", after=a.position), 3), [a, b, c])
        self.assertEqual(self.take(self.kv.events("p/", after=b.position), 1), [c])

    @slow
    def test_faults(self) -> None:
        """Each change comes once and in order, despite a cut link, a pause, and a leader that is cut off."""
        seen: list[Any] = []
        following = self.start(collect(self.kv.events("p/", after=self.position), seen))
        leader = self.cluster.leader().name  # type: ignore[union-attr]
        faults = [
            lambda: self.cluster.part(["program"], ["client1"]),
            lambda: self.program.pause(200),
            lambda: self.cluster.part([leader], set(self.cluster.agents) - {leader}),
        ]
        for number, fault in enumerate(faults):
            self.result(self.writer.put("p/a", str(2 * number)))
            fault()
            self.cluster.advance(100)
            self.result(self.writer.put("p/a", str(2 * number + 1)))
            self.cluster.mend()
            self.cluster.advance(110)
        self.assertEqual([event.text for event in seen], list("012345"))
        following.cancel()
        self.assertRaises(CancelledError, self.result, following)

    def test_cancelled(self) -> None:
        """A cancellation at any step of a request loses no event."""
        events, seen = self.kv.events("p/", after=self.position), []
        for steps in range(25):
            self.result(self.writer.put("p/a", str(steps)))
            waiting = self.start(anext(events))
            for _ in range(steps):
                self.cluster.clock.step()
            waiting.cancel()
            try:
                seen.append(self.result(waiting))
            except CancelledError:
                seen += self.take(events, 1)
        self.assertEqual([event.text for event in seen], [str(steps) for steps in range(25)])

    def test_gap(self) -> None:
        """After a snapshot is restored, reading events from an earlier position raises L{EventsLost} at each try."""
        server = self.cluster["server1"]
        snapshot = server.ask("GET", "/v1/snapshot").body
        self.assertEqual(server.ask("PUT", "/v1/snapshot", snapshot).status, 200)
        self.cluster.advance(15)
        events = self.kv.events("p/", after=self.position)
        for _ in range(2):
            self.assertRaises(EventsLost, self.take, events, 1)

    def test_position_of_another_cluster(self) -> None:
        """A position that the servers do not reach is an error, not a wait without end."""
        self.assertRaises(EventsLost, self.take, self.kv.events("p/", after=10**9), 1)
