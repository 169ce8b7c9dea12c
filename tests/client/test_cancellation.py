"""Each recipe is cancelled after each event of its life in a simulation, and so at each await. Nothing stays behind."""

from itertools import count

from tests import slow
from tests.client.cancelling import CancellationTestCase


@slow
class RecipeTests(CancellationTestCase):
    """The recipes of the client."""

    def lock_is_free(self) -> None:
        """There is no session, and no lock delay."""

        async def acquire() -> None:
            async with self.other.client.lock("jobs", wait=0):
                pass

        self.assertEqual(self.sessions(), [])
        self.result(acquire())

    @slow
    def test_lock(self) -> None:
        """
        Cancelling a program at any point while it acquires, holds or releases a lock leaves no session and a free lock.
        """

        async def hold() -> None:
            async with self.client.lock("jobs"):
                await self.work()

        self.cancel_everywhere(hold, self.lock_is_free)

    @slow
    def test_contendedLock(self) -> None:
        """Cancelling a program at any point while it waits for another's lock leaves no session and a free lock."""

        async def acquire() -> None:
            async with self.client.lock("jobs"):
                pass

        async def both() -> None:
            holding = self.other.client.lock("jobs", wait=0)
            await holding.__aenter__()
            self.cluster.clock.callLater(0.02, lambda: self.start(holding.__aexit__(None, None, None)))
            await acquire()

        self.cancel_everywhere(both, self.lock_is_free)

    @slow
    def test_election(self) -> None:
        """Cancelling a candidate at any point of an election leaves no session and a free lock."""
        self.cancel_everywhere(lambda: self.client.election("jobs").run(self.work), self.lock_is_free)

    def test_session(self) -> None:
        """Whenever C{sessions.create} is cancelled, only the sessions whose IDs the caller has received remain."""
        known: list[str] = []

        async def create() -> None:
            known.append(await self.client.sessions.create(ttl=600))

        self.cancel_everywhere(create, lambda: self.assertCountEqual(self.sessions(), known))

    def test_registration(self) -> None:
        """Cancelling a C{services.registered} block at any point leaves no service registered at the agent."""

        async def serve() -> None:
            async with self.client.services.registered("web", 80, drain=0.01):
                await self.work()

        agent = self.cluster["server1"]
        self.cancel_everywhere(serve, lambda: self.assertEqual(agent.ask("GET", "/v1/agent/services").json(), {}))

    def test_watch(self) -> None:
        """A watch of a key can be cancelled at any point while it waits for its first or its second value."""
        numbers = count()

        async def watch() -> None:
            values = self.client.kv.watch("colour")
            await anext(values)
            self.other.client.kv.put("colour", str(next(numbers)))
            await anext(values)

        self.cancel_everywhere(watch, lambda: None)
