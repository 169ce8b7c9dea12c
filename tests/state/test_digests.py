"""The digests of tables."""

from collections import deque
from io import BytesIO

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.state.every_kind import full, restored
from txconsul.basics.steps import finish
from txconsul.errors import Unavailable
from txconsul.records.command import Command
from txconsul.state.acl.tokens import BOOTSTRAP_INDEX
from txconsul.state.digests import _TABLES, differences, digest_tables
from txconsul.state.mesh.ca import BUILTIN, SERIAL
from txconsul.state.schema.names import ROOTS
from txconsul.state.snapshot import ORDER, PIECE_BYTES, PIECE_RECORDS


def digests(store, salt=b"salt"):
    return finish(digest_tables(store, salt))


def changed(row):
    """Return a row with another value in one field."""
    if isinstance(row, int):
        return row + 1
    for field, value in (("modify_index", 9999), ("segment", "s"), ("peer_id", "p"), ("ip", b"\0\0\0\x63")):
        if hasattr(row, field):
            return replace(row, **{field: value})
    raise AssertionError(row)


class DigestTests(SynchronousTestCase):
    def differing(self, store):
        return [one.table for one in differences({"a": digests(full().store), "b": digests(store)})]

    @slow
    def test_oneRow(self):
        """A difference in one row of any table is found, and only that table is named."""
        for position in range(len(full().store.tables.all())):
            store = full().store
            table = store.tables.all()[position]
            key = {"kvs": b"k", "tombstones": b"gone", "index": "kvs"}.get(table.name) or next(iter(table.rows))
            table.put(key, changed(table.get(key) if isinstance(key, bytes) else table.rows[key]))
            self.assertEqual(self.differing(store), [table.name])

    def test_importedAndPreserved(self):
        """The data of peers, and the records that are only kept for Consul, are compared too."""
        store = full().store
        store.of_peer("east").tables.services.remove(("n1", "web1"))
        store.tables.preserved[Command.RESOURCE_OPERATION] = [b"resource"]
        self.assertEqual(self.differing(store), ["resources", "services"])
        self.assertEqual({*_TABLES, Command.REGISTER}, set(ORDER))

    def test_restored(self):
        """A restored state has the same digests."""
        self.assertEqual(self.differing(restored(b"".join(full().machine.freeze())).store), [])

    def test_indexesOfConsul(self):
        """
        The digests of two states are equal if they differ only in those indexes of the catalog that can differ after
        loading a snapshot of Consul.
        """
        store = full().store
        for name in (
            *("gateway-services", "mesh-topology", "service-virtual-ips.imported", "kind_service_names.typical"),
            *("services", "service_kind.typical", "peer.~:service.web", "peer.~:node_last_extinction"),
            *("peer.~:mesh.web", "peer.~:mesh_last_extinction"),
        ):
            store.tables.raise_index(9999, name)
        store.of_peer("east").tables.raise_index(9999, "peer.~:service.web")
        self.assertEqual(self.differing(store), [])

    def test_indexesThatWritesUse(self):
        """The rows of the index table on which the result of a write depends are compared."""
        for name in (BOOTSTRAP_INDEX, BUILTIN, SERIAL, ROOTS, "tombstones"):
            store = full().store
            store.tables.raise_index(9999, name)
            self.assertEqual(self.differing(store), ["index"], name)

    def test_salt(self):
        """Each digest depends on the salt."""
        store = full().store
        self.assertFalse({*digests(store, b"a").values()} & {*digests(store, b"b").values()})

    def test_laterWrites(self):
        """The digests are those of the state at the call, not at the first step."""
        it = full()
        before, steps = digests(it.store), digest_tables(it.store, b"salt")
        it.kv("delete-tree", b"")
        it.deregister("n1")
        it.machine.applied(it.index)
        self.assertEqual(finish(steps), before)

    def test_replacedState(self):
        """A state that a snapshot replaces meanwhile gives no digests, since its rows are freed."""
        it = full()
        steps = digest_tables(it.store, b"salt")
        deque(it.machine.restore(BytesIO(b"".join(it.machine.freeze()))))
        self.assertRaises(Unavailable, finish, steps)

    def test_steps(self):
        """
        Computing the digests takes at least three steps if the store has three times the rows, or three times the
        bytes, that one step may handle.
        """
        for keys, value in ((3 * PIECE_RECORDS, b""), (3, bytes(PIECE_BYTES))):
            it = full()
            for number in range(keys):
                it.kv("set", b"%d" % number, value)
            self.assertGreaterEqual(len([*digest_tables(it.store, b"")]), 3)
