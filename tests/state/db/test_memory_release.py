"""The memory of a replaced state is freed in steps."""

import gc
from io import BytesIO
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.state.driving import Driven
from txconsul.records.catalog.services import NodeService
from txconsul.state.db.memory_release import STEP_ROWS
from txconsul.state.db.watches import kv_key
from txconsul.state.schema.tables import Tables


class ClearingTests(SynchronousTestCase):
    """The old state after a restore."""

    @slow
    def test_freed(self) -> None:
        """
        After a snapshot is restored, the old state's tables are emptied in delayed steps, without the garbage
        collector. A list that was read before keeps its entries, and a watch on the new state is still woken.
        """
        it = Driven()
        for number in range(3 * STEP_ROWS):
            it.kv("set", b"k%04d" % number, b"v")
        it.register("n", service=NodeService(id="w", service="web"))
        frozen = b"".join(it.machine.freeze())
        _, given = it.store.kv.list(b"k")
        left: list[Any] = []
        it.machine.later = lambda steps, seconds: left.append((steps, seconds))
        rows = it.store.tables.kv.rows
        for _ in it.machine.restore(BytesIO(frozen)):
            pass
        woken = it.watch(kv_key(b"k0001"))
        gc.collect()
        gc.disable()
        self.addCleanup(gc.enable)
        (waking, now), (clearing, later) = left
        self.assertEqual((len([*waking]), now), (0, 0.0))
        self.assertGreater(later, 0)
        self.assertGreater(len([*clearing]), 3)
        self.assertEqual(len(rows), 0)
        self.assertEqual(len([*given]), 3 * STEP_ROWS)
        it.kv("set", b"k0001", b"new")
        self.assertEqual(woken, [it.index])
        living = [one for one in gc.get_objects() if type(one) is Tables and "kv" in vars(one)]
        self.assertEqual([one for one in living if one.kv.rows is rows], [])
