"""Snapshots in Consul's format: writing and restoring."""

import io
import tarfile
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.records.ordering import in_order
from tests.state.driving import Driven, rows
from tests.state.every_kind import ID, full, restored
from tests.vectors import data, load
from txconsul.errors import Corrupt
from txconsul.records.catalog.coordinates import Coordinate, Position
from txconsul.records.catalog.services import NodeService, ServicePort
from txconsul.records.codec.gomsgpack import encode, pack
from txconsul.records.codec.limits import VALUES_MAX
from txconsul.records.codec.msgpack_scanner import stream
from txconsul.records.kv.keys import DirEntry
from txconsul.state.db.watches import kv_key, service
from txconsul.state.machine import StateMachine
from txconsul.state.snapshot import ORDER, PIECE_BYTES, PRESERVED


class RoundTripTests(SynchronousTestCase):
    """A snapshot can be restored completely."""

    @slow
    def test_longestList(self) -> None:
        """A list with as many values as a request may have is restored."""
        it = Driven()
        it.register("n1", service=NodeService(id="web", service="web", tags=("a",) * VALUES_MAX))
        machine = restored(b"".join(it.machine.freeze()))
        self.assertEqual(len(machine.store.catalog.service("n1", "web").tags), VALUES_MAX)

    def test_highestLockIndex(self) -> None:
        """
        Locking a key adds one to its lock index, wrapping to 0 after the highest 64-bit number, and the result survives
        a snapshot.
        """
        for before, after in ((-2, -1), (2**64 - 2, 2**64 - 1), (2**64 - 1, 0)):
            it = full()
            it.kv("set", b"new", lock_index=before)
            it.kv("lock", b"new", session=ID)
            self.assertEqual(restored(b"".join(it.machine.freeze())).store.kv.get(b"new")[1].lock_index, after)

    def test_everyKind(self) -> None:
        """A restored state has the same rows, indexes and order, and gives the same snapshot."""
        it = full()
        frozen = b"".join(it.machine.freeze())
        machine = restored(frozen)
        self.assertEqual(rows(machine.store), rows(it.store))
        self.assertEqual(b"".join(machine.freeze()), frozen)
        self.assertEqual(machine.store.kv.held_by(ID), [b"k"])
        self.assertEqual(machine.store.catalog.check_service_nodes("web"), it.store.catalog.check_service_nodes("web"))
        self.assertEqual(
            machine.store.coordinates.of_node("n1")[1], [Coordinate(node="n1", coord=Position(vec=(0.5,) * 8))]
        )

    def test_namedPorts(self) -> None:
        """
        A service that has named ports but no C{port} in a snapshot is restored with its default named port as C{port}.
        """
        it = Driven()
        web = NodeService(id="web", service="web", ports=(ServicePort(name="http", port=80, default=True),))
        it.register("n1", service=web)
        key = "n1", "web"
        shown = it.store.tables.services.rows[key]
        it.store.tables.services.put(key, replace(shown, port=0))
        self.assertEqual(restored(b"".join(it.machine.freeze())).store.tables.services.rows[key], shown)

    def test_restoredStateGoesOn(self) -> None:
        """A restored session still ends with its check, and releases its lock and its query."""
        it = full()
        frozen = b"".join(it.machine.freeze())
        for _ in it.machine.restore(io.BytesIO(frozen)):
            pass
        it.check("n1", "alive", "critical")
        entry = it.store.kv.get(b"k")[1]
        assert entry is not None
        self.assertEqual(entry.session, "")
        self.assertIsNone(it.store.prepared_queries.resolve("web", ""))
        self.assertEqual(it.store.take_lock_delays(), [(b"k", 15)])

    def test_frozenIsFrozen(self) -> None:
        """Later writes are not part of the snapshot."""
        it = full()
        frozen = b"".join(it.machine.freeze())
        picture = it.machine.freeze()
        it.kv("set", b"k", b"other")
        it.kv("delete-tree", b"")
        it.deregister("n1")
        self.assertEqual(b"".join(picture), frozen)

    def test_order(self) -> None:
        """Records are in Consul's order, including unsupported kinds."""
        it = full()
        for type_ in ORDER:
            if type_ in PRESERVED:
                it.store.tables.preserved[int(type_)] = [{b"ID": b"%d" % type_}]
        values = stream(io.BytesIO(b"".join(it.machine.freeze())).read)
        self.assertEqual(next(values), {b"LastIndex": 30})
        seen = list(dict.fromkeys(type_ for type_, _ in zip(values, values, strict=True)))
        self.assertEqual(seen, list(map(int, ORDER)))

    def test_piecesAreBounded(self) -> None:
        """
        A snapshot of 40 values of 50,000 bytes is written in pieces, none of which exceeds C{PIECE_BYTES} by much more
        than one value.
        """
        it = Driven()
        for n in range(40):
            it.store.kv.set(n + 1, DirEntry(key=b"k%d" % n, value=bytes(50_000)))
        sizes = [len(piece) for piece in it.machine.freeze()]
        self.assertLess(max(sizes), PIECE_BYTES + 60_000)
        self.assertGreater(len(sizes), 10)


class RestoringTests(SynchronousTestCase):
    """A restore replaces the state completely in its last step, or not at all."""

    def test_swappedAtTheEnd(self) -> None:
        """Until the last step, the old state stays; then it is replaced, and all watches are woken."""
        frozen = b"".join(full().machine.freeze())
        it = Driven()
        it.kv("set", b"old", b"1")
        woken = it.watch(kv_key(b"unrelated"), service("web"))
        shares = []
        for share in it.machine.restore(io.BytesIO(frozen)):
            shares.append(share)
            if share < 1.0:
                self.assertEqual(it.store.kv.get(b"old")[0], 1)
                self.assertEqual(woken, [])
        self.assertEqual(shares, sorted(shares))
        self.assertEqual(shares[-1], 1.0)
        self.assertIsNone(it.store.kv.get(b"old")[1])
        self.assertIs(it.machine.store, it.store)
        self.assertEqual(woken, [1])

    def test_stepsAreBounded(self) -> None:
        """Each step handles a limited number of records, and returns the progress."""
        it = Driven()
        for n in range(5000):
            it.store.kv.set(n + 1, DirEntry(key=b"k%05d" % n, value=b"v"))
        machine = StateMachine()
        shares = list(machine.restore(io.BytesIO(b"".join(it.machine.freeze()))))
        self.assertGreaterEqual(len(shares), 10)
        self.assertTrue(all(0 <= share <= 1 for share in shares))
        self.assertEqual(rows(machine.store), rows(it.store))

    def test_damageLeavesTheOldState(self) -> None:
        """An incomplete stream, or one with an unknown type, is refused; the old state stays."""
        frozen = b"".join(full().machine.freeze())
        header = pack({"LastIndex": 1})
        for damaged in (
            b"",
            frozen[:-1],
            b"\xc0",
            pack({"Index": 1}),
            header + b"\x02",
            header + b"\x91" * 1020 + b"\xc0",
            header + b"\x02\xc0",
            header + pack(64) + pack({}),
            header + pack(34) + pack({}),
            header + pack(-1) + pack({}),
            header + b"\x02" + encode(DirEntry(key=b"a"))[:-3],
            header + b"\x00" + pack({"Node": b"n", "Check": {"Node": "m"}}),
            header + b"\x10" + pack({"Key": 1, "Value": 1}),
            header + b"\x06" + pack({}),
        ):
            it = Driven()
            it.kv("set", b"old")
            with self.assertRaises(Corrupt):
                for _ in it.machine.restore(io.BytesIO(damaged)):
                    pass
            self.assertEqual(it.store.kv.get(b"old")[0], 1)

    def test_anyDamageIsCorruptOrHarmless(self) -> None:
        """After any change of the bytes, the restore succeeds, or raises L{Corrupt} and no other exception."""
        frozen = bytearray(b"".join(full().machine.freeze()))

        @settings(max_examples=tries(40))
        @given(st.data())
        def decided(draw: Any) -> None:
            damaged = bytearray(frozen)
            for _ in range(draw.draw(st.integers(1, 4))):
                at = draw.draw(st.integers(0, len(damaged) - 1))
                kind = draw.draw(st.sampled_from(["flip", "cut", "insert", "drop"]))
                if kind == "flip":
                    damaged[at] = draw.draw(st.integers(0, 255))
                elif kind == "cut" and at:
                    del damaged[at:]
                elif kind == "insert":
                    damaged[at:at] = draw.draw(st.binary(min_size=1, max_size=8))
                else:
                    del damaged[at : at + 3]
                if not damaged:
                    break
            try:
                machine = restored(bytes(damaged))
            except Corrupt:
                return
            for _ in machine.freeze():
                pass

        decided()


class CapturedTests(SynchronousTestCase):
    """A snapshot of a real cluster."""

    def test_archive(self) -> None:
        """
        A real cluster's snapshot is restored, read, and written again: the bytes are the same, except for the order of
        maps, which Go does not define.
        """
        (vector,) = load("snapshot_archive")
        with tarfile.open(fileobj=io.BytesIO(data(vector))) as archive:
            member = archive.extractfile("state.bin")
            assert member is not None
            state = member.read()
        machine = restored(state)
        again = b"".join(machine.freeze())
        ours, theirs = (list(stream(io.BytesIO(one).read)) for one in (again, state))
        self.assertEqual(len(again), len(state))
        self.assertEqual([_comparable(one) for one in ours], [_comparable(one) for one in theirs])
        self.assertEqual([one.node for one in machine.store.catalog.nodes()[1]], ["ext1", "s1", "s3", "txnode"])
        self.assertEqual(machine.store.catalog.service_nodes("db")[0], 39)
        self.assertEqual(machine.store.kv.index, 127)


def _comparable(value: Any) -> bytes:
    """The same value has the same form. A configuration entry is already encoded, with its maps in any order."""
    return bytes(sorted(value)) if isinstance(value, bytes) else pack(in_order(value))
