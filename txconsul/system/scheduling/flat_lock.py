"""A lock for which hundreds of coroutines can wait."""

from __future__ import annotations

from twisted.internet.defer import Deferred


class FlatLock:
    """
    Lets one coroutine at a time run a block of C{async with}.

    Twisted's C{DeferredLock} starts the next coroutine inside the release by the previous one. If a few hundred of them
    finish without waiting, that exceeds the limit of recursion, and the others wait for ever. This one uses a loop.
    """

    def __init__(self) -> None:
        self.locked = False
        self._waiting: list[Deferred[None]] = []

    async def __aenter__(self) -> None:
        while self.locked:
            self._waiting.append(released := Deferred[None]())
            await released
        self.locked = True

    async def __aexit__(self, *error: object) -> None:
        self.locked = False
        waiting, self._waiting = self._waiting, []
        for released in waiting:
            released.callback(None)  # a cancelled one ignores this
