"""The cycle collector: what it walks, and that there is hardly anything for it to find."""

import gc
from collections.abc import Callable
from typing import Any

from twisted.internet.defer import fail
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

import twisted
from tests import slow
from txconsul.agent.memory import garbage_collector
from txconsul.agent.memory.garbage_collector import (
    BLOCKS,
    COUNTED_MAX,
    ROWS,
    THRESHOLDS,
    UNFROZEN_MAX,
    GarbageCollector,
    PeriodicFreezer,
    configure_collector,
)
from txconsul.testing import MemoryCluster

TIMES = 5


class FreezerTests(SynchronousTestCase):
    """Long-lived objects are frozen when there are more of them."""

    def setUp(self) -> None:
        self.allocated = 1000
        self.frozen = 0
        self.freezer = GarbageCollector(lambda: self.allocated, self.freeze)

    def freeze(self) -> None:
        """Counts instead of C{gc.freeze}."""
        self.frozen += 1

    def test_growing(self) -> None:
        """
        Objects are frozen once memory has grown by C{BLOCKS}, when C{ROWS} rows have been written or a collection of an
        older generation ends. Nothing is frozen without such growth.
        """
        self.freezer.wrote(ROWS)
        self.assertEqual(self.frozen, 0)
        self.allocated += BLOCKS
        self.freezer.wrote(ROWS - 1)
        self.assertEqual(self.frozen, 0)
        self.freezer.wrote(1)
        self.assertEqual(self.frozen, 1)
        self.allocated += BLOCKS
        for phase, generation, frozen in (("start", 2, 1), ("stop", 0, 1), ("stop", 1, 2), ("stop", 2, 2)):
            self.freezer.on_collection(phase, {"generation": generation})
            self.assertEqual(self.frozen, frozen)

    def test_shrinking(self) -> None:
        """After memory has shrunk, growth by C{BLOCKS} from the lower level freezes objects again."""
        self.allocated += 10 * BLOCKS
        self.freezer.wrote(ROWS)
        self.allocated -= 9 * BLOCKS
        self.freezer.wrote(ROWS)
        self.allocated += BLOCKS
        self.freezer.wrote(ROWS)
        self.assertEqual(self.frozen, 2)

    def test_periodic(self) -> None:
        """
        New objects are frozen only when there are more than C{UNFROZEN_MAX} and the process has used enough further CPU
        time.
        """
        self.addCleanup(gc.unfreeze)
        gc.freeze()
        freezer, objects = PeriodicFreezer(), []
        for count, cpu_seconds, is_frozen in ((100, 1.0, False), (UNFROZEN_MAX, 1.05, False), (1, 1.15, True)):
            objects += [[] for _ in range(count)]
            freezer.on_work(cpu_seconds)
            self.assertEqual(all(young is not objects[0] for young in gc.get_objects()), is_frozen)

    def test_fewObjects(self) -> None:
        """Fewer than C{UNFROZEN_MAX} new objects are frozen too, once they have been counted often enough."""
        self.addCleanup(gc.unfreeze)
        gc.freeze()
        freezer, objects = PeriodicFreezer(), [[] for _ in range(UNFROZEN_MAX // 2)]
        for cpu_seconds in range(2 * COUNTED_MAX // UNFROZEN_MAX + 2):
            freezer.on_work(cpu_seconds)
        self.assertLess(len(gc.get_objects()), len(objects))

    @slow
    def test_calmed(self) -> None:
        """C{configure_collector} sets the collector's thresholds to C{THRESHOLDS}, and freezes the existing objects."""
        self.addCleanup(gc.set_threshold, *gc.get_threshold())
        self.addCleanup(gc.unfreeze)
        self.addCleanup(gc.callbacks.remove, self.freezer.on_collection)
        configure_collector(self.freezer)
        self.assertEqual(gc.get_threshold(), THRESHOLDS)
        self.assertGreater(gc.get_freeze_count(), 0)


class OtherTwistedTests(SynchronousTestCase):
    def test_frames(self) -> None:
        """The internals are used only if the frames of a failure can be set."""
        self.patch(garbage_collector, "is_tested", lambda library: True)
        for frames, expected in (
            (None, True),
            (property(list, lambda failure, frames: None), True),
            (property(list), False),
        ):
            self.patch(garbage_collector, "Failure", type("Failure", (), {"frames": frames}))
            self.assertEqual(garbage_collector._has_known_internals(), expected, frames)

    def test_publicAPI(self) -> None:
        """With a changed or newer Twisted, a failure still exchanges its traceback for text."""
        for change in (
            (garbage_collector, "defer", object()),
            (twisted, "__version__", "99.1.0"),
        ):
            try:
                raise KeyError
            except KeyError:
                failure = Failure()
            frames, failed = len(failure.frames), fail(ValueError())
            remembered: dict[int, object] = {}
            self.patch(garbage_collector, "_debug_infos", remembered)
            patch = self.patch(*change)
            garbage_collector.release_failures()
            patch.restore()
            self.failureResultOf(failed)
            self.assertEqual((failure.tb, len(failure.frames), remembered), (None, frames, {}), change)


class CyclesTests(SynchronousTestCase):
    """Requests leave no reference cycles, which would stay in memory while the collector is off."""

    def setUp(self) -> None:
        gc.freeze()  # the many collections below need not visit what other tests have loaded
        self.addCleanup(gc.unfreeze)
        cluster = MemoryCluster().start()
        self.addCleanup(cluster.stop)
        self.cluster = cluster
        self.server = cluster["server1"]
        self.addCleanup(gc.enable)

    def left(self, ask: Callable[[], Any]) -> float:
        """The number of objects in cycles after one request, including its connection in memory."""
        ask()
        self.cluster.advance(1)
        gc.collect()
        gc.disable()
        for _ in range(TIMES):
            ask()
        self.cluster.advance(1)
        found = gc.collect()
        gc.enable()
        return found / TIMES

    @slow
    def test_requests(self) -> None:
        """
        Reads, writes, blocking queries and refused requests leave about as many objects in reference cycles as the
        simplest request.
        """
        ask = self.server.ask
        simplest = self.left(lambda: ask("GET", "/v1/status/leader"))
        check = {"Name": "web", "Check": {"TTL": "30s"}}
        requests: list[tuple[str, str, Any]] = [
            ("GET", "/v1/kv/none", b""),
            ("GET", "/v1/kv/none?index=1000000&wait=10ms", b""),
            ("PUT", "/v1/kv/a", b"x"),
            ("PUT", "/v1/txn", [{"KV": {"Verb": "get", "Key": "none"}}]),
            ("PUT", "/v1/txn", b"[{"),
            ("PUT", "/v1/session/create", {"Node": "unknown"}),
            ("PUT", "/v1/agent/service/register", check),
            ("PUT", "/v1/catalog/register", {"Node": "n", "Address": "10.0.0.1"}),
            ("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "a", "MutualTLSMode": "permissive"}),
            ("GET", "/v1/kv/a?dc=unknown", b""),
            ("GET", "/v1/health/service/web", b""),
        ]
        for method, target, body in requests:
            found = self.left(lambda method=method, target=target, body=body: ask(method, target, body))
            self.assertLess(found, simplest + 2, target)  # something may happen beside it
