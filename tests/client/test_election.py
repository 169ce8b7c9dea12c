"""Leader election between programs."""

from collections.abc import Callable, Coroutine
from typing import Any

from twisted.internet.defer import CancelledError, Deferred

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import Lock, Unreachable

LOG = "txconsul.client"


@slow
class ElectionTests(ClientTestCase):
    """Three servers, one program at each."""

    servers = 3

    def setUp(self) -> None:
        super().setUp()
        self.leading: list[str] = []
        self.programs = [Program(self.cluster, f"candidate{number}", f"server{number}") for number in (1, 2, 3)]
        self.elections = [program.client.election("leader", program.name) for program in self.programs]
        self.running = []
        for program, election in zip(self.programs, self.elections, strict=True):
            self.running.append(self.start(election.run(self.leader(program.name))))
            self.cluster.advance(1)
        self.addCleanup(self.end)

    def leader(self, name: str) -> Callable[[Lock], Coroutine[Any, Any, None]]:
        """A function that leads until it is cancelled."""

        async def lead(lock: Lock) -> None:
            self.leading.append(name)
            try:
                await Deferred()
            finally:
                self.leading.remove(name)

        return lead

    def end(self) -> None:
        """Stop all programs."""
        for running in self.running:
            running.cancel()
        self.cluster.advance(1)
        for running in self.running:
            self.failureResultOf(running, CancelledError)

    def test_one(self) -> None:
        """Of three candidates, only the first leads, and each of them reports that one as the leader."""
        self.assertEqual(self.leading, ["candidate1"])
        self.assertEqual([one.is_leader for one in self.elections], [True, False, False])
        self.assertEqual([self.result(one.leader()) for one in self.elections], ["candidate1"] * 3)

    @slow
    def test_cutLink(self) -> None:
        """A leader without contact stops before another one begins, and takes part again later."""
        watch = self.elections[1].watch()
        self.assertEqual(self.result(watch.__anext__()), "candidate1")
        with self.assertLogs(LOG, "WARNING"):
            self.cluster.part(["candidate1"], ["server1"])
            self.cluster.until(lambda: not self.leading, 16)
            self.cluster.until(lambda: bool(self.leading), 60)
            (second,) = self.leading
            self.assertNotEqual(second, "candidate1")
            found = self.result(watch.__anext__())
            self.assertEqual(found or self.result(watch.__anext__()), second)
            self.cluster.mend()
            self.cluster.advance(60)
        self.assertEqual(self.leading, [second])
        stopped = self.running.pop([program.name for program in self.programs].index(second))
        stopped.cancel()
        self.cluster.advance(2)
        self.failureResultOf(stopped, CancelledError)
        self.assertEqual(len(self.leading), 1)

    def test_errorOfTheLeader(self) -> None:
        """
        An exception in the leader's function is raised by C{run} and leaves the election without a leader, even if it
        is L{Unreachable}.
        """

        async def lead(lock: Lock) -> None:
            raise Unreachable("another service")

        election = self.programs[0].client.election("other")
        self.assertRaises(Unreachable, self.result, election.run(lead))
        self.assertIsNone(self.result(election.leader()))
