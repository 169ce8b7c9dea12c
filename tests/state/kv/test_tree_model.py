"""
Random transactions against a dictionary. The thresholds are tiny, so that trees are on both sides of them. Cleanup and
snapshots run in steps between the transactions.
"""

import io
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import seeds, slow
from tests.state.driving import Driven, key_op
from txconsul.basics.steps import finish
from txconsul.records.command import Command
from txconsul.records.txn import TxnRequest
from txconsul.state import snapshot
from txconsul.state.db import ordered_table, sorted_rows
from txconsul.state.db.watches import kv_prefix
from txconsul.state.machine import StateMachine
from txconsul.state.schema import tables

KEYS = [bytes([a, b, c]) for a in b"abc" for b in b"abcd" for c in b"abcd"]
SESSION = "s1"


def contents(entries):
    """Return entries in the form of the model: the value, the time of expiry and the session of each key."""
    return {entry.key: (entry.value, entry.expires_at, entry.session) for entry in entries if entry}


class _Run:
    def __init__(self, seed):
        self.random, self.it, self.model, self.cleanups = Random(seed), Driven(), {}, []
        self.it.machine.later = lambda steps, seconds: self.cleanups.append(steps)
        self.it.register("n1")
        self.it.session(SESSION)
        self.it.watch(kv_prefix(b"z"))  # or else no watch keys are computed

    def transact(self):
        """Apply a transaction, which may be refused at its end."""
        random, it, changed, operations = self.random, self.it, dict(self.model), []
        it.index += 1
        for verb in random.choices(["set", "lock", "delete", "delete-tree"], [12, 2, 1, 1], k=random.randint(1, 12)):
            key, value, expiry = random.choice(KEYS), b"%d" % it.index, random.choice([0, 0, 1, 2])
            if verb == "delete-tree":
                key = key[: random.randint(0, 2)]
            if verb.startswith("delete"):
                changed = {name: row for name, row in changed.items() if not name.startswith(key)}
            else:
                changed[key] = value, expiry, SESSION if verb == "lock" else changed.get(key, [""])[-1]
            operations.append(key_op(verb, key, value, expires_at=expiry, session=SESSION))
        if random.random() < 0.4:
            operations.append(key_op("get", b"missing"))
        else:
            self.model = changed
        it.machine.apply_decoded(it.index, Command.TXN, TxnRequest(ops=tuple(operations)))
        if random.random() < 0.1:
            it.reap(random.randrange(it.index))
        elif random.random() < 0.7:
            it.machine.applied(it.index)

    def clean_up(self, count):
        """Run up to so many steps of the cleanups, in any order."""
        for _ in range(count):
            if not self.cleanups:
                break
            if next(steps := self.random.choice(self.cleanups), self) is self:
                self.cleanups.remove(steps)


@slow
class TreeModelTests(SynchronousTestCase):
    def setUp(self):
        self.patch(sorted_rows, "BLOCK_ROWS", 4)
        self.patch(sorted_rows, "MANY_OF_BLOCK", 3)
        self.patch(ordered_table, "ROWS_AT_ONCE", 6)
        self.patch(tables, "TREE_KEYS_MIN", 12)
        self.patch(snapshot, "PIECE_RECORDS", 2)

    def test_seeds(self):
        """
        After random transactions, the store has the same keys as a dictionary that models it. A snapshot that is
        written between the transactions has the keys of the moment at which it began.
        """
        for seed in seeds("tree-model", 150, sample=10):
            try:
                self.check(_Run(seed))
            except Exception as error:
                raise AssertionError(f"seed {seed}: {error!r}") from error

    def check(self, run):
        store = run.it.store
        while run.it.index < 150:
            frozen, pieces = run.model, []
            for piece in run.it.machine.freeze():
                pieces.append(piece)
                run.transact()
                run.clean_up(run.random.choice([0, 4, 60]))
                self.compare(store, run.model)
            restored = StateMachine()
            finish(restored.restore(io.BytesIO(b"".join(pieces))))
            self.compare(restored.store, frozen)
        run.it.machine.applied(run.it.index)
        run.clean_up(100_000)
        self.assertEqual(contents(store.tables.kv.rows.values()), run.model)
        expiring = sorted((row[1], key) for key, row in run.model.items() if row[1])
        self.assertEqual([*store.tables.expiring_keys.until(2)], [key for _, key in expiring])

    def compare(self, store, model):
        self.assertEqual(contents(store.kv.list(b"")[1]), model)
        self.assertEqual(contents(store.kv.get(key)[1] for key in KEYS), model)
        self.assertEqual(store.kv.held_by(SESSION), sorted(key for key, row in model.items() if row[2]))
