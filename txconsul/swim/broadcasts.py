"""
The queue of messages to all members. Each is sent a limited number of times, the newest first.

A new message about a member replaces the previous one. Source: SWIM section 4.1 (infection-style dissemination);
docs/internals/wire/gossip.md, section 4.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import NamedTuple


class _Entry(NamedTuple):
    """Ordered by length, then by age: the newest of the longest comes last."""

    size: int
    number: int
    name: str
    message: bytes
    token: object


class Broadcasts:
    """
    The queue, in tiers by the number of transmissions so far.

    @ivar finished: the tokens of messages that were sent often enough or replaced. The caller empties this list.
    """

    def __init__(self) -> None:
        self._tiers: dict[int, list[_Entry]] = {}
        self._named: dict[str, _Entry] = {}
        self._number = 0
        self._waiting = 0
        self.finished: list[object] = []

    def __len__(self) -> int:
        return self._waiting

    def queue(self, name: str, message: bytes, token: object = None) -> None:
        """
        Queue a message to all members.

        @param name: replaces an earlier message of this name; empty for an independent message.
        @param token: added to L{finished} in the end; None if nothing waits for this message.
        """
        old = self._named.pop(name, None) if name else None
        if old is not None:
            self._drop(old)
        self._number += 1
        entry = _Entry(len(message), self._number, name, message, token)
        insort(self._tiers.setdefault(0, []), entry)
        self._waiting += 1
        if name:
            self._named[name] = entry

    def take(self, overhead: int, room: int, limit: int) -> list[bytes]:
        """
        Return messages for one packet: those sent least often first, and of these the longest that fits.

        @param overhead: bytes per message in addition to its own.
        @param room: how many bytes are free.
        @param limit: the transmissions per message, see L{txconsul.swim.timing.transmit_limit}.
        """
        messages: list[bytes] = []
        moved: list[tuple[int, list[_Entry]]] = []
        for sent in sorted(self._tiers):
            tier, again = self._tiers[sent], []
            while tier and room > overhead:
                if tier[-1].size <= room - overhead:
                    entry = tier.pop()
                elif position := bisect_left(tier, (room - overhead + 1,)):
                    entry = tier.pop(position - 1)
                else:
                    break
                room -= overhead + entry.size
                messages.append(entry.message)
                again.append(entry)
            if not tier:
                del self._tiers[sent]
            if again:
                moved.append((sent + 1, again))
        for sent, again in moved:
            if sent < limit:
                tier = self._tiers.setdefault(sent, [])
                for entry in again:
                    insort(tier, entry)
            else:
                self._waiting -= len(again)
                for entry in again:
                    self._finish(entry)
        return messages

    def prune(self, most: int) -> None:
        """Drop all but C{most} messages, first those sent most often, and of these the oldest."""
        excess = len(self) - most
        for sent in sorted(self._tiers, reverse=True):
            if excess <= 0:
                return
            tier = self._tiers[sent]
            tier.sort(key=lambda entry: entry.number)
            dropped = tier[:excess]
            excess -= len(dropped)
            del tier[: len(dropped)]
            self._waiting -= len(dropped)
            for entry in dropped:
                self._finish(entry)
            tier.sort()
            if not tier:
                del self._tiers[sent]

    def _drop(self, entry: _Entry) -> None:
        for sent, tier in self._tiers.items():
            at = bisect_left(tier, entry)
            if at < len(tier) and tier[at] is entry:
                del tier[at]
                if not tier:
                    del self._tiers[sent]
                break
        self._waiting -= 1
        if entry.token is not None:
            self.finished.append(entry.token)

    def _finish(self, entry: _Entry) -> None:
        if entry.name:
            self._named.pop(entry.name, None)
        if entry.token is not None:
            self.finished.append(entry.token)
