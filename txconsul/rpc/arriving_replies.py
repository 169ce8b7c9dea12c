"""
Limits the memory of the long replies that arrive on one connection at the same time.

A server sends them in turns, so hundreds would all be in memory before the first is complete. Past the limit, only the
oldest ones get a larger window. Each other one stops at the end of its window, and short replies still pass.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

from txconsul.rpc.link import PendingCall

#: The bytes of incomplete replies up to which all of them continue.
ARRIVING_BYTES_MAX = 16 << 20
#: So many replies continue beyond that. Several are needed to fill a link with a long round trip.
CONTINUING_MAX = 8


class ArrivingReplies:
    """The incomplete replies of one connection."""

    def __init__(self) -> None:
        #: The received bytes of each, the oldest first.
        self._sizes: dict[PendingCall, int] = {}
        self._total = 0
        self._postponed: dict[PendingCall, list[Callable[[], object]]] = {}

    def add(self, call: PendingCall, size: int, open_window: Callable[[], object] | None) -> None:
        """Count a part of a reply. @param open_window: is called now, or when the reply may continue."""
        call.is_arriving = True
        self._sizes[call] = self._sizes.get(call, 0) + size
        self._total += size
        if open_window is None:
            return
        if self._total <= ARRIVING_BYTES_MAX or call in islice(self._sizes, CONTINUING_MAX):
            open_window()
        else:
            self._postponed.setdefault(call, []).append(open_window)
            call.is_postponed = True

    def remove(self, call: PendingCall) -> None:
        """Forget a call that has ended, and resume the postponed replies that may now continue."""
        self._total -= self._sizes.pop(call, 0)
        if self._postponed:
            is_full = self._total > ARRIVING_BYTES_MAX
            for resumed_call in [call, *(islice(self._sizes, CONTINUING_MAX) if is_full else self._postponed)]:
                for open_window in self._postponed.pop(resumed_call, ()):
                    resumed_call.is_postponed, resumed_call.is_arriving = False, True
                    open_window()

    def clear(self) -> None:
        """Forget all calls, since the connection is closed."""
        self._sizes.clear()
        self._postponed.clear()
