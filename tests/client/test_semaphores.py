"""Semaphores, and the values of held locks, with cut links and paused programs."""

import json
from typing import Any

from twisted.internet.defer import CancelledError, Deferred

from tests import slow
from tests.client.cancelling import CancellationTestCase
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import (
    ClientError,
    Lock,
    LockLost,
    NotAcquired,
    Refused,
    Transaction,
    TransactionFailed,
    Unreachable,
)
from txconsul.testing import MemoryCluster


class HolderTestCase(ClientTestCase):
    """@ivar inside: the locks whose bodies run."""

    def setUp(self) -> None:
        super().setUp()
        self.other = Program(self.cluster, "other").client
        self.inside: list[Lock] = []
        self.most_inside = 0

    def hold(self, lock: Lock, seconds: float = 1) -> Deferred[Any]:
        """Hold a lock until it is lost or this is cancelled, and advance the time."""

        async def hold() -> None:
            async with lock:
                self.inside.append(lock)
                self.most_inside = max(self.most_inside, len(self.inside))
                try:
                    await Deferred()
                finally:
                    self.inside.remove(lock)

        held = self.start(hold())
        self.cluster.advance(seconds)
        return held

    def release(self, held: Deferred[Any]) -> None:
        held.cancel()
        self.assertRaises(CancelledError, self.result, held)
        self.cluster.advance(0.1)

    def keys(self, prefix: str = "") -> dict[str, str]:
        return {entry.key: entry.text for entry in self.result(self.other.kv.get_all(prefix))}


class SemaphoreTests(HolderTestCase):
    """One server."""

    @slow
    def test_limit(self) -> None:
        """
        Of six contenders for a semaphore with two places, at most two hold it at a time. Their fencing tokens rise, and
        the last holder leaves no key.
        """
        semaphores = [self.client.semaphore("pool", 2) for _ in range(6)]
        held: dict[Lock, Deferred[Any]] = {semaphore: self.hold(semaphore, 0) for semaphore in semaphores}
        self.cluster.advance(1)
        tokens = []
        while held:
            self.assertEqual(len(self.inside), min(2, len(held)))
            tokens.append(self.inside[0].fencing_token)
            self.release(held.pop(self.inside[0]))
        self.assertEqual((self.most_inside, tokens, self.keys()), (2, sorted(set(tokens)), {}))

    def test_checkLockIgnoresDeletedList(self) -> None:
        """As the manual says, C{check_lock} passes after the deletion of C{.lock}, until the holder has left."""
        semaphore = self.client.semaphore("pool", 1)
        self.result(semaphore.__aenter__())
        guarded = Transaction().check_lock(semaphore).put("result", "1")
        with self.assertLogs("txconsul.client", "WARNING"):
            self.result(self.other.kv.delete("pool/.lock"))
            self.cluster.advance(1)
        self.result(self.client.kv.transact(guarded))
        self.assertEqual((semaphore.is_held, self.keys("result")), (False, {"result": "1"}))

    def test_keys(self) -> None:
        """
        A semaphore stores its limit and holders in C{.lock}, and each holder's value under its session ID, with the
        flags that Consul's Go library uses.
        """
        semaphore = self.client.semaphore("/pool/", 3, "me")
        self.hold(semaphore)
        session = semaphore.held_key()[1]
        self.result(semaphore.set_value("busy"))
        holders, own = self.result(self.other.kv.get_all(""))
        self.assertEqual(
            (holders.key, json.loads(holders.value)), ("pool/.lock", {"Limit": 3, "Holders": {session: True}})
        )
        self.assertEqual((own.key, own.session, own.text), (f"pool/{session}", session, "busy"))
        self.assertEqual({holders.flags, own.flags}, {0xE0F69A2BAA414DE0})

    def test_wait(self) -> None:
        """If a semaphore is still full after C{wait}, L{NotAcquired} says that all places are taken."""
        self.hold(self.other.semaphore("pool", 1))
        for wait in (0, 5):
            with self.assertRaisesRegex(NotAcquired, "all 1 places are taken"):
                self.result(self.hold(self.client.semaphore("pool", 1, wait=wait)))

    def test_conflicts(self) -> None:
        """Another limit, and a lock at the same key, are errors. The holders keep what they have."""
        self.hold(self.other.semaphore("pool", 2))
        self.hold(self.other.lock("single", like_command=True))
        for prefix, message in (("pool", "limit 2, not 3"), ("single", "is not a semaphore")):
            with self.assertRaisesRegex(ClientError, message):
                self.result(self.hold(self.client.semaphore(prefix, 3)))
        self.assertEqual(len(self.inside), 2)

    def test_cut_link(self) -> None:
        """A holder without contact stops before the next one starts."""
        first, waiting = self.hold(self.client.semaphore("pool", 1)), self.other.semaphore("pool", 1)
        self.hold(waiting)
        self.cluster.part(["program"], ["server1"])
        self.cluster.advance(40)
        self.assertEqual((self.inside, self.most_inside), ([waiting], 1))
        self.assertRaises(LockLost, self.result, first)

    def test_paused_holder(self) -> None:
        """A paused holder's place is given to another one with a higher token, and it learns of the loss."""
        paused, waiting = self.client.semaphore("pool", 1), self.other.semaphore("pool", 1)
        first = self.hold(paused)
        self.hold(waiting)
        self.program.pause(60)
        self.cluster.advance(50)
        self.assertGreater(waiting.fencing_token, paused.fencing_token)
        self.assertFalse(paused.is_held)
        self.assertRaises(LockLost, self.result, first)
        self.cluster.advance(5)
        self.assertEqual(self.inside, [waiting])

    def test_paused_contender(self) -> None:
        """
        A contender that is paused until its session ends still acquires the semaphore after the holder releases it.
        """
        first, waiting = self.hold(self.other.semaphore("pool", 1)), self.client.semaphore("pool", 1)
        self.hold(waiting)
        self.program.pause(60)
        self.cluster.advance(50)
        self.release(first)
        self.cluster.advance(30)
        self.assertEqual(self.inside, [waiting])

    def test_removed(self) -> None:
        """A semaphore is lost at once if another client deletes one of its keys, or overwrites the list of holders."""
        kv = self.other.kv
        for remove in (kv.delete, lambda key: kv.delete("pool/.lock"), lambda key: kv.put("pool/.lock", "?")):
            semaphore = self.client.semaphore("pool", 2)
            held = self.hold(semaphore)
            self.result(remove(semaphore.held_key()[0]))
            self.assertRaises(LockLost, self.result, held, 1)


class ValueTests(HolderTestCase):
    """C{set_value}."""

    def test_lock(self) -> None:
        """C{set_value} keeps a lock's acquisition. The next acquisition starts with the first value."""
        lock = self.client.lock("jobs", "starting")
        held, token = self.hold(lock), lock.fencing_token
        self.result(lock.set_value("ready"))
        entry = self.result(self.other.kv.get("jobs"))
        self.assertEqual((entry.text, entry.lock_index, lock.fencing_token, lock.is_held), ("ready", 1, token, True))
        self.release(held)
        self.assertRaises(LockLost, self.result, lock.set_value("late"))
        self.assertEqual(self.keys(), {"jobs": "ready"})
        self.hold(lock)
        self.assertEqual(self.keys(), {"jobs": "starting"})

    def test_not_acquired_again(self) -> None:
        """A holder that does not know yet that its key was deleted does not create it again."""
        lock = self.client.lock("jobs")
        held = self.hold(lock)
        self.program.pause(2)
        self.result(self.other.kv.delete("jobs"))
        self.assertTrue(lock.is_held)
        self.assertRaises(LockLost, self.result, lock.set_value("late"))
        self.assertRaises(LockLost, self.result, held)
        self.assertEqual(self.keys(), {})

    def test_cut_link(self) -> None:
        """If C{set_value} cannot reach the agent, it raises L{Unreachable}, and the lock is still held."""
        lock = self.client.lock("jobs", ttl=60)
        self.hold(lock)
        self.cluster.part(["program"], ["server1"])
        self.assertRaises(Unreachable, self.result, lock.set_value("ready"))
        self.assertTrue(lock.is_held)

    def test_election(self) -> None:
        """Others see the leader's new value."""
        election = self.client.election("leader", "a:1")

        async def lead(lock: Lock) -> str | None:
            await election.set_value("a:2")
            return await self.other.election("leader").leader()

        self.assertEqual(self.result(election.run(lead)), "a:2")
        self.assertRaises(LockLost, self.result, election.set_value("a:3"))


class ArgumentTests(ClientTestCase):
    """Wrong arguments are named."""

    def test_types(self) -> None:
        """
        Semaphores, locks, key operations and transactions raise a L{TypeError} that names an argument of the wrong
        type.
        """
        client: Any = self.client
        transaction: Any = Transaction()
        calls = {
            "limit": lambda: client.semaphore("pool", "2"),
            "like_command": lambda: client.lock("a", like_command="yes"),
            "value": lambda: client.lock("a").set_value(1),
            "ttl": lambda: client.kv.put("a", "", ttl="30s"),
            "after": lambda: client.kv.events("", after="7"),
            "page_size": lambda: client.kv.scan("", page_size=1.5),
            "transaction": lambda: client.kv.transact([]),
            "key": lambda: transaction.put(b"a", ""),
            "lock": lambda: transaction.check_lock("jobs"),
        }
        for name, call in calls.items():
            self.assertIn(f"argument {name!r}", str(self.assertRaises(TypeError, call)))

    def test_values(self) -> None:
        """A semaphore with the limit 0 or an empty prefix, and C{events(after=0)}, raise L{ValueError}."""
        self.assertRaises(ValueError, self.client.semaphore, "pool", 0)
        self.assertRaises(ValueError, self.client.semaphore, "/", 2)
        self.assertRaises(ValueError, self.client.kv.events, "", after=0)


@slow
class CancellationTests(CancellationTestCase):
    """Cancellation at each await."""

    def test_semaphore(self) -> None:
        """Cancelling a semaphore's holder at any point, also during C{set_value}, leaves no session and no key."""

        async def hold() -> None:
            async with self.client.semaphore("pool", 2) as semaphore:
                await semaphore.set_value("busy")
                await self.client.kv.transact(Transaction().check_lock(semaphore))

        def check() -> None:
            self.assertEqual((self.sessions(), self.result(self.other.client.kv.get_all(""))), ([], []))

        self.cancel_everywhere(hold, check)

    def test_value(self) -> None:
        """
        After a holder that calls C{set_value} is cancelled at any point, another program gets the lock without waiting.
        """

        async def hold(program: Program) -> None:
            async with program.client.lock("jobs", wait=0) as lock:
                await lock.set_value("busy")

        self.cancel_everywhere(lambda: hold(self.program), lambda: self.result(hold(self.other)))

    def test_scan(self) -> None:
        """Cancelling a scan of keys at any point leaves no connection open."""
        self.result(self.other.client.kv.transact(Transaction().put("a", "").put("b", "")))

        async def scan() -> None:
            self.assertEqual([entry.key async for entry in self.client.kv.scan("", page_size=1)], ["a", "b"])

        self.cancel_everywhere(scan, lambda: None)


@slow
class PermissionTests(HolderTestCase):
    """Through a client agent, in a cluster that denies by default. The token may write only below C{pool/}."""

    def setUp(self) -> None:
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root", "agent": "root"}}
        self.cluster = MemoryCluster(servers=3, clients=1, configuration={"acl": acl}).start()
        self.addCleanup(self.cluster.stop)
        self.other = Program(self.cluster, "other", token="root").client
        self.inside, self.most_inside = [], 0
        rules = 'key_prefix "pool/" { policy = "write" } key_prefix "seen/" { policy = "read" }'
        self.create("policy", Name="pool", Rules=rules + ' session_prefix "" { policy = "write" }')
        token = self.create("token", Policies=[{"Name": "pool"}])["SecretID"]
        self.client = Program(self.cluster, "program", "client1", token=token).client
        self.cluster.advance(5)

    def create(self, kind: str, **fields: object) -> Any:
        return self.result(self.other.request("PUT", f"/v1/acl/{kind}", body=json.dumps(fields).encode())).json()

    def test_semaphore(self) -> None:
        """A semaphore needs permission only for its prefix. Without that, it fails at once and leaves no session."""
        semaphore = self.client.semaphore("pool", 2)
        held = self.hold(semaphore)
        self.result(semaphore.set_value("busy"))
        self.release(held)
        for prefix in ("seen", "secret"):
            with self.assertRaisesRegex(Refused, "Permission denied"):
                self.result(self.hold(self.client.semaphore(prefix, 2)), 2)
        self.assertEqual((self.keys(), self.result(self.other.request("GET", "/v1/session/list")).json()), ({}, []))

    def test_transaction(self) -> None:
        """A write without permission is named. A key that may not be read does not look as if it did not exist."""
        self.result(self.other.kv.put("secret", "1"))
        with self.assertRaisesRegex(TransactionFailed, r"operation 1 \(put 'seen/a'\): Permission denied"):
            self.result(self.client.kv.transact(Transaction().put("pool/a", "").put("seen/a", "")))
        with self.assertRaisesRegex(Refused, "may not read the result of get 'secret'"):
            self.result(self.client.kv.transact(Transaction().get("secret").get("pool/a")))
