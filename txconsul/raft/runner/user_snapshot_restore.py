"""Restoring a user's snapshot. Writes are delayed until it is in place."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import Deferred

from txconsul.system.scheduling.core_driver import Waiter


class UserRestore:
    """
    Delays writes until the user's snapshot is in place, and proposes them afterwards. Reads see the old state until the
    new one is committed, because the restore is undone if leadership is lost before that.

    @ivar holds_writes: whether writes are delayed.
    """

    def __init__(self, submit: Callable[[bytes, object, Waiter], None], barrier: Callable[[], Deferred[int]]) -> None:
        self._submit = submit
        self._barrier = barrier
        self._writes: list[tuple[bytes, object, Waiter]] = []
        self.holds_writes = False

    def write(self, data: bytes, record: object, waiter: Waiter) -> None:
        """Call C{Consensus.submit} later."""
        self._writes.append((data, record, waiter))

    def run(self, take_over: Callable[[], Deferred[None]]) -> Deferred[None]:
        """
        Replace the state with that of the user's snapshot.

        @param take_over: does this on the leader.
        @return: a Deferred firing when it is committed, or failing with the error of any step.
        """

        async def work() -> None:
            await self._barrier()
            await take_over()
            self._release_writes()
            await self._barrier()

        def on_done(result: object) -> object:
            self._release_writes()
            return result

        self.holds_writes = True
        return Deferred.fromCoroutine(work()).addBoth(on_done)

    def _release_writes(self) -> None:
        self.holds_writes = False
        held, self._writes = self._writes, []
        for write in held:
            self._submit(*write)
