"""Transactions of the client."""

import pickle
from typing import Any

from twisted.internet.defer import Deferred

from tests.client.simulated import ClientTestCase, Program
from txconsul.client import LockLost, Refused, Transaction, TransactionFailed, Unreachable
from txconsul.client.keys.transactions import TransactionRequest


def values(result: Any) -> object:
    """Results, with the text of each entry."""
    return [values(item) for item in result] if isinstance(result, list) else result and result.text


class TransactionTests(ClientTestCase):
    """One server with some keys."""

    def setUp(self) -> None:
        super().setUp()
        self.a, *_ = self.transact(Transaction().put("p/a", "1").put("p/b", "2").put("q", "3"))

    def transact(self, transaction: Transaction) -> Any:
        return self.result(self.client.kv.transact(transaction))

    def keys(self) -> dict[str, str]:
        return {entry.key: entry.text for entry in self.result(self.client.kv.get_all(""))}

    def test_results(self) -> None:
        """Each operation has one result, and sees the earlier ones."""
        transaction = Transaction().check("p/a", self.a.modify_index).check("new", 0).get("q").delete("/q").get("q")
        transaction.put("new", b"4", flags=2**64 - 1, cas=0).get_all("p/").delete_all("p/").get_all("p/")
        results = self.transact(transaction)
        self.assertEqual(values(results), [None, None, "3", None, None, "4", ["1", "2"], None, []])
        self.assertEqual(self.result(self.client.kv.get_all("")), [results[5]])
        self.assertEqual(self.transact(Transaction()), [])

    def test_results_after_get_all(self) -> None:
        """
        The result of a C{get_all} in a transaction has only its own keys, not those of the next operation. Adding a
        write below its prefix afterwards raises L{ValueError}.
        """
        transaction = Transaction().get_all("p/").get("p/z").get_all("p/").get("p/b").get_all("p/a").get_all("p")
        expected = [["1", "2"], None, ["1", "2"], "2", ["1"], ["1", "2"]]
        self.assertEqual(values(self.transact(transaction)), expected)
        with self.assertRaisesRegex(ValueError, "put 'p/z' must come before get_all 'p/'"):
            transaction.put("p/z", "")

    def test_failure(self) -> None:
        """
        If some operations of a transaction fail, nothing is applied, and the error lists each of them, also after
        pickling.
        """
        transaction = Transaction().put("new", "").put("q", "4", cas=1).check("p/a", 0).delete("p/b", cas=1)
        error = pickle.loads(pickle.dumps(self.assertRaises(TransactionFailed, self.transact, transaction)))
        failed = [(failure.position, failure.operation, failure.key) for failure in error.failures]
        self.assertEqual(failed, [(1, "put", "q"), (2, "check", "p/a"), (3, "delete", "p/b")])
        self.assertIn("""operation 2 (check 'p/a'): key "p/a" exists""", str(error))
        self.assertEqual(self.keys(), {"p/a": "1", "p/b": "2", "q": "3"})

    def test_too_many(self) -> None:
        """A transaction with 129 operations is refused, and the error names the limit of 128."""
        transaction = Transaction()
        for number in range(129):
            transaction.put(str(number), "")
        self.assertIn("129 > 128", str(self.assertRaises(Refused, self.transact, transaction)))

    def test_unreadable_key(self) -> None:
        """A result that the agent leaves out is not taken for a key that does not exist."""
        with self.assertRaisesRegex(Refused, "may not read the result of get 'secret'"):
            TransactionRequest(Transaction().get("secret")).results(b'{"Results":[],"Errors":null}')

    def test_cut_link(self) -> None:
        """A transaction that gets no response raises L{Unreachable}, and not L{TransactionFailed}."""
        self.cluster.part(["program"], ["server1"])
        self.assertRaises(Unreachable, self.transact, Transaction().delete("q"))

    def test_check_lock(self) -> None:
        """The servers refuse the write of a holder that has lost its lock."""
        other = Program(self.cluster, "other").client
        prepared = []

        async def hold(lock: Any) -> None:
            async with lock:
                prepared.append(Transaction().check_lock(lock).put("q", "4"))
                await Deferred()

        for lock in (self.client.lock("lock"), self.client.semaphore("pool", 2)):
            held = self.start(hold(lock))
            self.cluster.advance(1)
            self.assertEqual(values(self.result(other.kv.transact(prepared[-1]))), [None, "4"])
            self.program.pause(60)
            self.cluster.advance(50)
            error = self.assertRaises(TransactionFailed, self.result, other.kv.transact(prepared[-1]))
            self.assertEqual(error.failures[0].operation, "check_lock")
            self.assertRaises(LockLost, self.result, held)
            self.assertRaises(LockLost, Transaction().check_lock, lock)
