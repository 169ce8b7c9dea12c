"""Each recipe is cancelled after each event of its life in a simulation, and so at each await. Nothing stays behind."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import count

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater

from tests.client.simulated import ClientTestCase, Program
from txconsul.client import Lock


class CancellationTestCase(ClientTestCase):
    """One program is cancelled, another one looks at what it has left."""

    def setUp(self) -> None:
        super().setUp()
        self.other = Program(self.cluster, "other")

    def cancel_everywhere(self, recipe: Callable[[], Awaitable[object]], check: Callable[[], object]) -> None:
        """
        Run a recipe again and again, each time one event longer, until it ends by itself. Cancel it once, and also
        twice, which interrupts its cleanup.

        @param check: asserts what else must hold afterwards.
        """
        for events in count():
            for times in (1, 2):
                has_ended = self._cancel(recipe, events, times)
                check()
            if has_ended:
                self.assertGreater(events, 2)
                return
            self.assertLess(events, 1000, "the recipe does not end")

    def _cancel(self, recipe: Callable[[], Awaitable[object]], events: int, times: int) -> bool:
        ended: list[object] = []
        running: Deferred[object] = self.start(recipe()).addBoth(ended.append)
        for _ in range(events):
            if not ended:
                self.cluster.clock.step()
        if ended:
            self.assertFalse(hasattr(ended[0], "trap"), ended[0])
        has_ended = bool(ended)
        for _ in range(times):
            running.cancel()
        self.result(self.client.close(), 2)
        self.cluster.advance(0.1)
        self.assertTrue(has_ended or getattr(ended[0], "type", None) is CancelledError, ended)
        self.assertEqual(list(self.program.network.streams), [])
        self.assertEqual(self.program.network.clock.getDelayedCalls(), [])
        return has_ended

    def sessions(self) -> list[str]:
        """The IDs of all sessions."""
        return [one["ID"] for one in self.cluster["server1"].ask("GET", "/v1/session/list").json()]

    async def work(self, lock: Lock | None = None) -> None:
        """Take a moment."""
        await deferLater(self.program.network.clock, 0.01)


class RecipeTests(CancellationTestCase):
    """The recipes of the client."""

    def lock_is_free(self) -> None:
        """There is no session, and no lock delay."""

        async def acquire() -> None:
            async with self.other.client.lock("jobs", wait=0):
                pass

        self.assertEqual(self.sessions(), [])
        self.result(acquire())

    def test_lock(self) -> None:
        """A free lock."""

        async def hold() -> None:
            async with self.client.lock("jobs"):
                await self.work()

        self.cancel_everywhere(hold, self.lock_is_free)

    def test_contendedLock(self) -> None:
        """A lock for which the program first waits."""

        async def acquire() -> None:
            async with self.client.lock("jobs"):
                pass

        async def both() -> None:
            holding = self.other.client.lock("jobs", wait=0)
            await holding.__aenter__()
            self.cluster.clock.callLater(0.02, lambda: self.start(holding.__aexit__(None, None, None)))
            await acquire()

        self.cancel_everywhere(both, self.lock_is_free)

    def test_election(self) -> None:
        """A candidate."""
        self.cancel_everywhere(lambda: self.client.election("jobs").run(self.work), self.lock_is_free)

    def test_session(self) -> None:
        """A session exists only if its creator has got its ID."""
        known: list[str] = []

        async def create() -> None:
            known.append(await self.client.sessions.create(ttl=600))

        self.cancel_everywhere(create, lambda: self.assertCountEqual(self.sessions(), known))

    def test_registration(self) -> None:
        """An instance is not left at the agent."""

        async def serve() -> None:
            async with self.client.services.registered("web", 80, drain=0.01):
                await self.work()

        agent = self.cluster["server1"]
        self.cancel_everywhere(serve, lambda: self.assertEqual(agent.ask("GET", "/v1/agent/services").json(), {}))

    def test_watch(self) -> None:
        """A watch that waits for its first and its second value."""
        numbers = count()

        async def watch() -> None:
            values = self.client.kv.watch("colour")
            await anext(values)
            self.other.client.kv.put("colour", str(next(numbers)))
            await anext(values)

        self.cancel_everywhere(watch, lambda: None)
