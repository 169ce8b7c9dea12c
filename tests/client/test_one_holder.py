"""A lock has one holder however its session ends, and what that means for a holder with a long TTL."""

import contextlib
import logging
from collections.abc import Callable
from logging.handlers import BufferingHandler
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.cli import locks as command_locks
from txconsul.client import Lock, LockLost

#: A function that returns whether a program considers itself the holder.
Holds = Callable[[], bool]


class HolderTestCase(ClientTestCase):
    """Starts programs that hold locks, and records their warnings."""

    def setUp(self) -> None:
        self.log, logger = BufferingHandler(10_000), logging.getLogger("txconsul.client")
        logger.addHandler(self.log)
        self.addCleanup(logger.removeHandler, self.log)
        super().setUp()

    def warnings(self, text: str) -> list[str]:
        """Return the warnings that contain a text."""
        return [record.getMessage() for record in self.log.buffer if text in record.getMessage()]

    def run_body(self, run: Callable[[Any], Any]) -> Holds:
        """Start a function that runs a body under a lock. The body waits until it is cancelled."""
        inside = []

        async def body(lock: Lock) -> None:
            inside.append(lock)
            try:
                await Deferred()
            finally:
                inside.clear()

        running = self.start(run(body)).addErrback(lambda failure: failure.trap(LockLost, CancelledError))
        self.addCleanup(running.cancel)
        return lambda: bool(inside)

    def hold(self, lock: Lock) -> Holds:
        """Wait for a lock, and hold it until it is lost."""

        async def run(body: Any) -> None:
            async with lock:
                await body(lock)

        return self.run_body(run)

    def sessions(self) -> Any:
        """Return all sessions."""
        return self.cluster["server1"].ask("GET", "/v1/session/list").json()


class SessionEndTests(HolderTestCase):
    """
    Each test ends the sessions of all kinds of holders in one way. The holders have just been cut off from their agent,
    so only their own clocks can stop them in time.
    """

    servers = 3

    def setUp(self) -> None:
        super().setUp()
        leader = self.cluster.leader()
        assert leader is not None
        self.leader = leader
        self.follower, self.other_follower = (one for one in self.cluster.servers if one is not leader)
        self.agent = self.cluster.add(server=False)
        self.agent.start()
        self.cluster.advance(15)

    def command(self, program: Program) -> Holds:
        """Start the lock of C{txconsul lock} on the simulated network. Its child would run until C{lost} is set."""
        self.patch(command_locks, "CommandConnection", lambda *_: program.client._connection)
        lock = command_locks.command_lock(None, "command", 1)  # type: ignore[arg-type]
        self.start(lock.acquire("command", 0, 1000))
        return lambda: lock.fencing_token > 0 and not lock.lost.is_set()

    def compete(self, program: Program) -> dict[str, Holds]:
        """Let a program compete for a lock of each kind."""
        client = program.client
        kinds = {f"lock {ttl}": self.hold(client.lock(f"lock{ttl}", ttl=ttl)) for ttl in (10, 60, 65, 100)}
        for ttl in (15, 100):
            kinds[f"election {ttl}"] = self.run_body(client.election(f"election{ttl}", ttl=ttl).run)
        kinds["command"] = self.command(program)
        self.cluster.advance(0.5)
        return kinds

    def check(self, end_sessions: Callable[[], object], seconds: float = 70) -> None:
        """Check that each lock passes to the next program within some seconds, and never has two holders."""
        first = self.compete(Program(self.cluster, "first", self.agent.name))
        second = self.compete(Program(self.cluster, "second", self.follower.name))
        self.assertEqual([kind for kind in first if not first[kind]()], [])
        self.cluster.part(["first"], [self.agent.name])
        end_sessions()
        shared = set()

        def have_passed() -> bool:
            passed = [kind for kind in second if second[kind]()]
            shared.update(kind for kind in passed if first[kind]())
            return len(passed) == len(second)

        self.cluster.until(have_passed, seconds)
        self.assertEqual(sorted(shared), [])

    def put(self, path: str, **body: object) -> None:
        """Send a write that must succeed."""
        response = self.follower.ask("PUT", path, body or b"")
        self.assertEqual(response.status, 200, response.text)

    def destroy(self) -> None:
        """Destroy the holders' sessions."""
        for session in self.follower.ask("GET", f"/v1/session/node/{self.agent.node_name}").json():
            self.put(f"/v1/session/destroy/{session['ID']}")

    @slow
    def test_destroyed(self) -> None:
        """
        If an operator destroys the holders' sessions, each lock passes to the next program without ever having two
        holders.
        """
        self.check(self.destroy)

    @slow
    def test_newLeader(self) -> None:
        """
        Each lock passes on without two holders if the sessions are destroyed and the leader dies during the lock delay.
        """

        def destroy_and_kill() -> None:
            self.destroy()
            self.leader.kill()

        self.check(destroy_and_kill)

    @slow
    def test_expired(self) -> None:
        """If the holders' sessions expire, each lock passes to the next program without ever having two holders."""
        self.check(lambda: None, 270)

    @slow
    def test_nodeDeregistered(self) -> None:
        """If the holders' node is removed from the catalog, each lock passes on without ever having two holders."""
        self.check(lambda: self.put("/v1/catalog/deregister", Node=self.agent.node_name))

    @slow
    def test_checkDeregistered(self) -> None:
        """
        If the check of the holders' node is removed, each lock passes on without ever having two holders. The test
        waits 270 s, because sessions with long TTLs do not depend on that check and must expire.
        """
        self.check(lambda: self.put("/v1/catalog/deregister", Node=self.agent.node_name, CheckID="serfHealth"), 270)

    @slow
    def test_agentDies(self) -> None:
        """
        If the holders' agent dies, each lock passes on without ever having two holders. The test waits 270 s, because
        sessions with long TTLs do not depend on the node's check and must expire.
        """
        self.check(self.agent.kill, 270)

    @slow
    def test_agentLeaves(self) -> None:
        """If the holders' agent leaves the cluster, each lock passes on without ever having two holders."""
        self.check(lambda: self.agent.ask("PUT", "/v1/agent/leave"))

    @slow
    def test_forceLeave(self) -> None:
        """
        If the holders' dead agent is removed with C{force-leave}, each lock passes on without ever having two holders.
        """

        def kill_and_remove() -> None:
            self.agent.kill()
            self.put(f"/v1/agent/force-leave/{self.agent.node_name}")

        self.check(kill_and_remove, 100)

    @slow
    def test_serverDies(self) -> None:
        """If the holders' agent is a server and dies, each lock passes on without ever having two holders."""
        self.agent = self.other_follower
        self.check(self.agent.kill, 100)


@slow
class LongTTLTests(HolderTestCase):
    """A holder with a TTL above the longest lock delay loses contact, but its session does not end."""

    def cut(self, seconds: float) -> None:
        """Cut the program off for some seconds."""
        self.cluster.part(["program"], ["server1"])
        self.cluster.advance(seconds)
        self.cluster.mend()

    def test_timeToGiveUp(self) -> None:
        """
        A cut-off holder of a lock or election gives up after its TTL or 60 s, whichever is shorter. With
        C{hold_for_ttl} or an explicit C{lock_delay}, and for a semaphore, it holds on for the whole TTL.
        """
        client = self.client
        holders = [
            (59, self.hold(client.lock("a", ttl=59))),
            (60, self.hold(client.lock("b", ttl=61))),
            (60, self.run_body(client.election("c", ttl=86400).run)),
            (70, self.hold(client.lock("d", ttl=70, hold_for_ttl=True))),
            (70, self.run_body(client.election("e", ttl=70, hold_for_ttl=True).run)),
            (70, self.hold(client.lock("f", ttl=70, lock_delay=60))),
            (70, self.hold(client.lock("g", ttl=70, lock_delay=0))),
            (70, self.hold(client.semaphore("h", 2, ttl=70))),
        ]
        self.cluster.advance(0.5)
        self.cluster.part(["program"], ["server1"])
        for now in range(72):
            self.assertEqual([holds() for _, holds in holders], [now < end for end, _ in holders], f"after {now} s")
            self.cluster.advance(1)

    def test_fields(self) -> None:
        """The session has the whole TTL, the longest delay and no node check, with and without C{hold_for_ttl}."""
        self.hold(self.client.lock("a", ttl=300))
        self.hold(self.client.lock("b", ttl=300, hold_for_ttl=True))
        self.cluster.advance(1)
        fields = [(one["TTL"], one["LockDelay"], one["NodeChecks"] or []) for one in self.sessions()]
        self.assertEqual(fields, [("300000ms", 60 * 10**9, [])] * 2)

    def test_shortOutage(self) -> None:
        """The holder keeps the lock through an outage of 30 s that begins just before a renewal."""
        holds = self.hold(self.client.lock("jobs", ttl=300))
        self.cluster.advance(79)
        self.cut(30)
        self.cluster.advance(70)
        self.assertTrue(holds())

    def test_leadsAgain(self) -> None:
        """After a long outage, the session that was given up does not block the election for the rest of its TTL."""
        leads = self.run_body(self.client.election("jobs", ttl=3600).run)
        self.cluster.advance(1)
        self.cut(100)
        self.assertFalse(leads())
        self.cluster.until(leads, 20)

    def test_oneWarning(self) -> None:
        """A cut-off holder that keeps trying to destroy its session logs the failure only once."""
        self.hold(self.client.lock("jobs", ttl=3600))
        self.cluster.advance(1)
        self.cut(100)
        self.assertEqual(len(self.warnings("was not ended")), 1)

    def test_closed(self) -> None:
        """Closing the client ends the attempts to end the session, during the first one or later."""
        for number, seconds in enumerate((59.5, 80), 1):
            self.hold(self.client.lock(f"jobs{number}", ttl=3600))
            self.cluster.advance(1)
            self.cluster["server1"].kill(silent=True)
            self.cluster.advance(seconds)
            self.result(self.client.close())
            self.cluster.start()
            self.cluster.advance(30)
            self.assertEqual(len(self.sessions()), number)


class LateBodyTests(HolderTestCase):
    """A body catches its cancellation."""

    def lose(self, lock: Lock, seconds: float) -> list[str]:
        """Delete the key of a body that then goes on for some seconds, and return what it has finished."""
        finished = []

        async def work() -> None:
            async with lock:
                with contextlib.suppress(Exception):
                    await Deferred()
                await deferLater(self.cluster.clock, seconds)
                finished.append("cleanup")

        working = self.start(work())
        self.cluster.advance(1)
        self.result(self.client.kv.delete("jobs"))
        self.assertRaises(LockLost, self.cluster.result, working)
        return finished

    def test_warning(self) -> None:
        """A body that goes on after its lock is lost causes one warning, however long it runs."""
        self.lose(self.client.lock("jobs"), 60)
        (warning,) = self.warnings("still runs")
        self.assertRegex(warning, r"^lock jobs was lost 5 s ago.*lock\.check\(\)")

    def test_cancelledOnce(self) -> None:
        """A body that goes on for 60 s after the loss of its lock is not cancelled a second time."""
        self.assertEqual(self.lose(self.client.lock("jobs"), 60), ["cleanup"])

    def test_shortCleanup(self) -> None:
        """A body that ends soon causes no warning, even if the same object is held again."""
        self.lose(lock := self.client.lock("jobs"), 4)
        holds = self.hold(lock)
        self.cluster.advance(10)
        self.assertEqual((holds(), self.warnings("still runs")), (True, []))
