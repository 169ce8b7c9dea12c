"""
The queue of messages to all members. Each is sent a limited number of times, the newest first.

A new message about a member replaces the previous one. A long queue gives half of each packet to its newest messages.
In memberlist's order, each of their transmissions would wait for one of all older messages, which can take minutes.

Source: SWIM section 4.1 (infection-style dissemination); docs/internals/wire/gossip.md, section 4.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import NamedTuple

#: How many messages count as the newest. A queue with more is long.
NEWEST = 16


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
        #: The newest messages about others, and about this node. Some may have left the queue.
        self._newest: list[_Entry] = []
        self._newest_own: list[_Entry] = []
        #: The transmissions of each queued message so far, by its number.
        self._sent: dict[int, int] = {}
        self._number = 0
        self.finished: list[object] = []

    def __len__(self) -> int:
        return len(self._sent)

    def queue(self, name: str, message: bytes, token: object = None, *, is_own: bool = False) -> None:
        """
        Queue a message to all members.

        @param name: replaces an earlier message of this name; empty for an independent message.
        @param token: added to L{finished} in the end; None if nothing waits for this message.
        @param is_own: it is about this node, so it stays among the newest while messages about others arrive.
        """
        if (old := self._named.get(name)) is not None:
            self._remove(old)
            self._finish(old)
        self._number += 1
        entry = _Entry(len(message), self._number, name, message, token)
        insort(self._tiers.setdefault(0, []), entry)
        self._sent[entry.number] = 0
        newest = self._newest_own if is_own else self._newest
        newest.append(entry)
        del newest[:-NEWEST]
        if name:
            self._named[name] = entry

    def take(self, overhead: int, room: int, limit: int) -> list[bytes]:
        """
        Return messages for one packet. Messages that were sent least often come first, and among them the longest that
        fits. If the queue is long, some of its newest messages precede all others.

        @param overhead: the bytes that each message takes in addition to its length.
        @param room: how many bytes are free.
        @param limit: the transmissions per message, see L{txconsul.swim.timing.transmit_limit}.
        """
        taken: list[_Entry] = []
        if len(self._sent) > NEWEST:
            room_for_older = room // 2
            for entry in self._waiting(self._newest_own) + self._waiting(self._newest):
                if overhead + entry.size <= room - (room_for_older if taken else 0):
                    self._remove(entry)
                    room -= overhead + entry.size
                    taken.append(entry)
        for transmissions in sorted(self._tiers):
            tier = self._tiers[transmissions]
            while tier and room > overhead:
                if tier[-1].size <= room - overhead:
                    entry = tier.pop()
                elif position := bisect_left(tier, (room - overhead + 1,)):
                    entry = tier.pop(position - 1)
                else:
                    break
                room -= overhead + entry.size
                taken.append(entry)
            if not tier:
                del self._tiers[transmissions]
        for entry in taken:
            transmissions = self._sent[entry.number] = self._sent[entry.number] + 1
            if transmissions < limit:
                insort(self._tiers.setdefault(transmissions, []), entry)
            else:
                self._finish(entry)
        return [entry.message for entry in taken]

    def _waiting(self, entries: list[_Entry]) -> list[_Entry]:
        """
        Return those entries that are still queued, ordered by their transmissions. Each newer entry counts as one more,
        so that the newest gets the several transmissions that it needs to spread.
        """
        transmissions = self._sent
        waiting = [entry for entry in reversed(entries) if entry.number in transmissions]
        ranks = [(transmissions[entry.number] + newer_count, newer_count) for newer_count, entry in enumerate(waiting)]
        return [waiting[newer_count] for _, newer_count in sorted(ranks)]

    def prune(self, most: int) -> None:
        """Drop all but C{most} messages, first those sent most often, and of these the oldest."""
        excess = len(self) - most
        for transmissions in sorted(self._tiers, reverse=True):
            if excess <= 0:
                return
            tier = self._tiers[transmissions]
            tier.sort(key=lambda entry: entry.number)
            dropped = tier[:excess]
            excess -= len(dropped)
            del tier[: len(dropped)]
            for entry in dropped:
                self._finish(entry)
            tier.sort()
            if not tier:
                del self._tiers[transmissions]

    def _remove(self, entry: _Entry) -> None:
        """Take an entry out of its tier."""
        sent = self._sent[entry.number]
        tier = self._tiers[sent]
        del tier[bisect_left(tier, entry)]
        if not tier:
            del self._tiers[sent]

    def _finish(self, entry: _Entry) -> None:
        del self._sent[entry.number]
        if not self._sent:
            self._newest.clear()
            self._newest_own.clear()
        if entry.name:
            self._named.pop(entry.name, None)
        if entry.token is not None:
            self.finished.append(entry.token)
