"""Locks and elections in clusters with cut links, failing servers and paused programs."""

from base64 import b64decode
from collections.abc import Callable
from random import Random
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater

from tests import seeds, slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import ClientError, LockLost, NotAcquired, Unreachable
from txconsul.testing import MemoryCluster

LOG = "txconsul.client"


class Resource:
    """
    What a lock protects. It refuses tokens lower than the highest one, as a storage service would.

    @ivar writes: token and writer of each accepted write.
    @ivar refused: the same of refused writes.
    """

    def __init__(self) -> None:
        self.writes: list[tuple[int, str]] = []
        self.refused: list[tuple[int, str]] = []

    def write(self, token: int, writer: str) -> None:
        """Write if no later holder has written."""
        is_late = any(token < other for other, _ in self.writes)
        (self.refused if is_late else self.writes).append((token, writer))


class LockTests(ClientTestCase):
    """One server."""

    def setUp(self) -> None:
        super().setUp()
        self.other = Program(self.cluster, "other")
        self.ended: list[str] = []

    async def hold(self, program: Program, **options: Any) -> None:
        """Hold the lock until it is lost or this is cancelled."""
        lock = program.client.lock("jobs", program.name, **options)
        async with lock:
            self.assertTrue(lock.is_held)
            try:
                await Deferred()
            finally:
                self.ended.append(program.name)

    def compete(self, holder: Program, waiter: Program) -> tuple[Deferred[Any], Deferred[Any]]:
        """Let one program hold the lock, and then another one wait for it."""
        held = self.start(self.hold(holder))
        self.cluster.until(lambda: self.holder() == holder.name)
        return held, self.start(self.hold(waiter))

    def cancel(self, held: Deferred[Any]) -> None:
        """End a program's work as its user does."""
        held.cancel()
        self.cluster.advance(1)
        self.failureResultOf(held, CancelledError)

    def holder(self) -> str:
        """The value of the lock, if it is held."""
        found = self.cluster["server1"].ask("GET", "/v1/kv/jobs")
        if found.status == 404 or "Session" not in found.json()[0]:
            return ""
        return b64decode(found.json()[0]["Value"]).decode()

    def test_token(self) -> None:
        """The fencing token is the Raft index of the acquisition."""

        async def acquire() -> int:
            async with self.client.lock("jobs", "me") as lock:
                entry = await self.client.kv.get("jobs")
                assert entry is not None
                self.assertEqual((entry.text, entry.modify_index), ("me", lock.fencing_token))
                return lock.fencing_token

        first = self.result(acquire())
        self.assertGreater(self.result(acquire(), 1), first)
        self.assertEqual(self.holder(), "")
        self.assertEqual(self.cluster["server1"].ask("GET", "/v1/session/list").json(), [])

    def test_next(self) -> None:
        """A waiting program acquires the lock as soon as the holder releases it."""
        first, second = self.compete(self.program, self.other)
        self.cluster.advance(100)
        self.assertEqual(self.holder(), "program")
        self.cancel(first)
        self.assertEqual(self.holder(), "other")
        self.assertNoResult(second)
        self.cancel(second)

    def test_paused_while_waiting(self) -> None:
        """
        A program that is paused for longer than its session's TTL while it waits for a lock still gets the lock
        afterwards.
        """
        first, second = self.compete(self.other, self.program)
        self.cluster.advance(1)
        self.assertEqual(self.holder(), "other")
        self.program.pause(20)
        self.cancel(first)
        self.cluster.advance(21)
        self.assertEqual(self.holder(), "program")
        self.cancel(second)

    def test_notInTime(self) -> None:
        """
        If a lock is not free within C{wait}, L{NotAcquired} names the holder's session, and the waiter leaves no
        session.
        """
        held = self.start(self.hold(self.program))
        self.cluster.advance(1)
        error = self.assertRaises(NotAcquired, self.result, self.hold(self.other, wait=3), 4)
        self.assertRegex(str(error), "^lock 'jobs' was not acquired within 3 s: session [0-9a-f-]{36} holds it$")
        error = self.assertRaises(NotAcquired, self.result, self.hold(self.other, wait=0), 1)
        self.assertIn("holds it", str(error))
        self.assertEqual(len(self.cluster["server1"].ask("GET", "/v1/session/list").json()), 1)
        self.cancel(held)

    def test_free(self) -> None:
        """A lock that is free is acquired also without time to wait."""
        held = self.start(self.hold(self.program, wait=0))
        self.cluster.advance(1)
        self.assertEqual(self.holder(), "program")
        self.cancel(held)

    def test_notALock(self) -> None:
        """Locking a key that holds ordinary data fails, and the key keeps its value."""
        self.result(self.client.kv.put("jobs", "valuable"))
        error = self.assertRaises(ClientError, self.result, self.hold(self.program))
        self.assertIn("exists and is not a lock", str(error))
        self.assertEqual(self.result(self.client.kv.get("jobs")).text, "valuable")

    def test_noAgent(self) -> None:
        """Without an agent, the program gets an error at once, unless it has time to wait."""
        self.cluster["server1"].kill()
        self.assertRaises(Unreachable, self.result, self.hold(self.program), 1)
        error = self.assertRaises(NotAcquired, self.result, self.hold(self.program, wait=3), 4)
        self.assertRegex(str(error), "was not acquired within 3 s: .*10.0.0.1:8500")
        held = self.start(self.hold(self.program, wait=30))
        self.cluster.advance(5)
        self.cluster["server1"].start()
        self.cluster.advance(10)
        self.assertEqual(self.holder(), "program")
        self.cancel(held)

    def test_usedTwice(self) -> None:
        """A lock object can be used again, but not inside itself."""

        async def nested() -> None:
            lock = self.client.lock("jobs")
            async with lock:
                pass
            async with lock, lock:
                pass

        self.assertIn("in use already", str(self.assertRaises(ClientError, self.result, nested())))

    def lost(self, held: Deferred[Any], seconds: float, cause: str, fault: Callable[[], object]) -> None:
        """After a fault, the body is cancelled within this time, and the error has the cause."""
        with self.assertLogs(LOG, "WARNING"):
            fault()
            error = self.assertRaises(LockLost, self.cluster.result, held, seconds)
        self.assertRegex(str(error), f"^lock 'jobs' is lost: .*{cause}")
        self.assertEqual(self.ended, ["program"])

    def test_sessionDestroyed(self) -> None:
        """The body is cancelled at once when another program ends the session."""
        held = self.start(self.hold(self.program))
        self.cluster.advance(1)
        (session,) = self.cluster["server1"].ask("GET", "/v1/session/list").json()
        self.lost(
            held,
            1,
            "has ended, or another client released the lock",
            lambda: self.result(self.other.client.sessions.destroy(session["ID"])),
        )

    def test_keyDeleted(self) -> None:
        """The body is cancelled at once when the key is deleted."""
        held = self.start(self.hold(self.program))
        self.cluster.advance(1)
        self.lost(held, 1, "its key was deleted", lambda: self.result(self.other.client.kv.delete("jobs")))

    @slow
    def test_cutLink(self) -> None:
        """Without contact to the servers, the body ends before anyone else can hold the lock."""
        held, waiting = self.compete(self.program, self.other)
        self.cluster.advance(20)
        self.lost(
            held,
            15.1,
            "was not renewed for 15 s: .*no response from",
            lambda: self.cluster.part(["program"], ["server1"]),
        )
        self.assertEqual(self.holder(), "program")
        with self.assertLogs(LOG, "WARNING"):
            self.cluster.until(lambda: self.holder() == "other", 60)
            self.cancel(waiting)

    @slow
    def test_shortCut(self) -> None:
        """A holder keeps its lock through a network outage that is shorter than the session's TTL."""
        held = self.start(self.hold(self.program))
        self.cluster.advance(20)
        self.cluster.part(["program"], ["server1"])
        with self.assertLogs(LOG, "WARNING"):
            self.cluster.advance(8)
            self.cluster.mend()
            self.cluster.advance(300)
        self.assertNoResult(held)
        self.cancel(held)

    def test_errorOfTheBody(self) -> None:
        """An exception of the body releases the lock, and is not changed."""

        async def fail() -> None:
            async with self.client.lock("jobs"):
                raise ZeroDivisionError()

        self.assertRaises(ZeroDivisionError, self.result, fail())
        self.assertEqual(self.holder(), "")

    def test_bodyIgnoresTheLoss(self) -> None:
        """A body that goes on can see that the lock is lost, and gets the error at its end."""
        seen = []

        async def stubborn() -> None:
            async with self.client.lock("jobs") as lock:
                try:
                    await Deferred()
                except CancelledError:
                    seen.append(lock.is_held)
                await self.client.kv.put("result", "late")

        held = self.start(stubborn())
        self.cluster.advance(1)
        with self.assertLogs(LOG, "WARNING"):
            self.result(self.client.kv.delete("jobs"))
            self.assertRaises(LockLost, self.cluster.result, held)
        self.assertEqual(seen, [False])


class HangingAgentTests(ClientTestCase):
    """The holder's client agent hangs, and gossip reports its node as failed."""

    @slow
    def test_oneHolder(self) -> None:
        """The holder gives up before the next one begins, also with a TTL above the longest lock delay."""
        for ttl in (15, 120):
            agent = self.cluster.add(server=False)
            agent.start()
            self.cluster.advance(5)
            events: list[str] = []

            async def hold(program: Program, ttl: float = ttl, events: list[str] = events) -> None:
                async with program.client.lock(f"jobs{ttl}", ttl=ttl):
                    events.append("acquired")
                    try:
                        await Deferred()
                    finally:
                        events.append("ended")

            first = self.start(hold(Program(self.cluster, f"first{ttl}", agent.name)))
            self.cluster.advance(1)
            second = self.start(hold(self.program))
            with self.assertLogs(LOG, "WARNING"):
                agent.pause(5 * ttl)
                self.cluster.advance(4 * ttl)
                self.assertEqual(events, ["acquired", "ended", "acquired"])
                self.failureResultOf(first, LockLost)
                second.cancel()
                self.cluster.advance(2 * ttl)
            self.failureResultOf(second, CancelledError)


class Worker:
    """A program that writes to the resource whenever it holds the lock."""

    def __init__(self, program: Program, resource: Resource) -> None:
        self.program = program
        self.lock = program.client.lock("jobs", program.name, ttl=10)
        self.tokens: list[int] = []
        self._resource = resource

    async def work(self) -> None:
        """Go on until this is cancelled."""
        clock = self.program.network.clock
        while True:
            try:
                async with self.lock:
                    self.tokens.append(self.lock.fencing_token)
                    for _ in range(40):
                        self._resource.write(self.lock.fencing_token, self.program.name)
                        await deferLater(clock, 0.5)
            except ClientError:
                await deferLater(clock, 1)


class WorkersTestCase(ClientTestCase):
    """Three servers, and programs that write to a resource."""

    servers = 3

    def setUp(self) -> None:
        super().setUp()
        self.resource = Resource()
        self.working: list[Deferred[Any]] = []
        self.addCleanup(self.end)

    def worker(self, name: str, server: str) -> Worker:
        """Start a program."""
        worker = Worker(Program(self.cluster, name, server), self.resource)
        self.working.append(self.start(worker.work()))
        return worker

    def end(self) -> None:
        """Stop the programs and the cluster."""
        for working in self.working:
            working.cancel()
        self.cluster.advance(1)
        for working in self.working:
            self.failureResultOf(working, CancelledError)
        self.working.clear()
        self.cluster.stop()


class FencingTests(WorkersTestCase):
    """What a lock protects is safe from a holder that is late."""

    @slow
    def test_pausedHolder(self) -> None:
        """
        A holder that was paused goes on to write before it knows of its loss. The resource refuses that, since a later
        holder has a higher token.
        """
        one = self.worker("one", "server1")
        self.cluster.advance(2)
        two = self.worker("two", "server2")
        self.cluster.advance(2)
        with self.assertLogs(LOG, "WARNING"):
            one.program.pause(60)
            self.cluster.advance(59)
            self.assertEqual((one.lock.is_held, two.lock.is_held), (False, True))
            self.cluster.advance(2)
        self.assertEqual(self.resource.refused, [(one.tokens[0], "one")])
        self.assertEqual(self.resource.writes[-1], (two.tokens[-1], "two"))
        self.assertGreater(two.tokens[0], one.tokens[0])


class HistoryTests(WorkersTestCase):
    """The same with random faults."""

    @slow
    def test_histories(self) -> None:
        """
        Under random pauses, cut links and killed servers, at most one program holds the lock at a time, each
        acquisition has its own fencing token, and the lock is acquired again after the faults end.
        """
        for seed in seeds("locks", 1):
            self.history(seed)

    def history(self, seed: int) -> None:
        """
        With paused programs, cut links and failing servers, never two programs consider themselves the holder, every
        holder has a token of its own, and at the end the lock goes round again.
        """
        random = Random(seed)
        self.cluster = MemoryCluster(servers=3, seed=seed).start()
        workers = [self.worker(f"worker{number}", f"server{number}") for number in (1, 2, 3)]
        names = [*self.cluster.agents, *(worker.program.name for worker in workers)]
        with self.assertLogs(LOG, "WARNING"):
            for _ in range(20):
                self.fault(random, workers, names)
                for _ in range(random.randrange(100)):
                    self.cluster.advance(0.2)
                    holders = [worker.program.name for worker in workers if worker.lock.is_held]
                    self.assertLess(len(holders), 2, f"seed {seed}: {holders}")
            self.cluster.mend()
            self.cluster.start()
            self.cluster.advance(60)
            before = sum(len(worker.tokens) for worker in workers)
            self.cluster.advance(120)
            self.end()
        tokens = [token for worker in workers for token in worker.tokens]
        self.assertEqual(len(set(tokens)), len(tokens), f"seed {seed}")
        self.assertGreater(len(tokens), before + 2, f"seed {seed}")

    def fault(self, random: Random, workers: list[Worker], names: list[str]) -> None:
        """Break something, or repair all."""
        match random.randrange(5):
            case 0:
                random.choice(workers).program.pause(random.uniform(1, 40))
            case 1:
                random.choice(self.cluster.servers).pause(random.uniform(1, 20))
            case 2:
                self.cluster.wire.cut(random.sample(names, 1), random.sample(names, 3))
            case 3:
                random.choice(self.cluster.servers).kill()
            case _:
                self.cluster.mend()
                self.cluster.start()
