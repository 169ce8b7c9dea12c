"""Cancel a recipe of the client at each await."""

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
