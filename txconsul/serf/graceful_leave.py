"""
Leaving a pool gracefully, so that others do not report a failure.

The node sends its leave intent, then SWIM announces that it is gone, then it runs a little longer so that the messages
arrive. Source: docs/internals/wire/gossip.md, section 5 (graceful leave).
"""

from __future__ import annotations

from collections.abc import Callable

from txconsul.serf.settings import Settings


class PoolLeave:
    """
    The steps of a graceful leave. Each ends when its message was sent often enough, or after a timeout.

    @ivar intent: token of the leave intent.
    @ivar dead_message: token of SWIM's message that the node is gone.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        later: Callable[[float, Callable[[float], object]], None],
        broadcast: Callable[[float, object], None],
        done: Callable[[], None],
    ) -> None:
        """
        @param later: calls a function at a given time.
        @param broadcast: makes SWIM announce that the node is gone, with a token.
        @param done: called once at the end.
        """
        self.intent = object()
        self.dead_message = object()
        self._settings = settings
        self._later = later
        self._broadcast = broadcast
        self._done = done
        self._step = 0

    def start(self, now: float, *, alone: bool) -> None:
        """
        Start. The leave intent is already queued.

        @param alone: there are no other members.
        """
        self._later(now if alone else now + self._settings.broadcast_timeout, self._intent_sent)
        self._alone = alone

    def sent(self, token: object, now: float) -> None:
        """A broadcast was sent often enough."""
        if token is self.intent:
            self._later(now, self._intent_sent)
        elif token is self.dead_message:
            self._later(now + self._settings.leave_propagate_delay, self._end)

    def _intent_sent(self, now: float) -> None:
        if self._step == 0:
            self._step = 1
            self._broadcast(now, self.dead_message)
            wait = self._settings.broadcast_timeout + self._settings.leave_propagate_delay
            self._later(now if self._alone else now + wait, self._end)

    def _end(self, now: float) -> None:
        if self._step == 1:
            self._step = 2
            self._done()
