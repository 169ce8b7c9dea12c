"""
Coalescing: events in quick succession are delayed a little and combined.

A L{Coalescer} is a pure core: the events from L{Coalescer.receive} are returned by L{Coalescer.take_output} at
C{period} after the first event or C{quiescent} after the last one, whichever is earlier.

Source: Serf's documentation of its configuration (coalesce and quiescent periods).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence

from txconsul.serf.members import Member
from txconsul.serf.outputs import EventKind, MemberEvent, MembersChanged, UserEventReceived


class Coalescer[Input, Combined](ABC):
    """The timing of coalescing. Subclasses define which events are delayed, and how they are combined."""

    def __init__(self, period: float, quiescent: float) -> None:
        """
        @param period: the longest delay of an event, in seconds.
        @param quiescent: the delay after the last event, in seconds.
        """
        self._period = period
        self._quiescent = quiescent
        self._flush_by: float | None = None
        self._quiet_at = 0.0
        self._outputs: Sequence[Combined] = []

    def receive(self, event: Input, now: float) -> bool:
        """Add an event, and return whether it is delayed. Otherwise the caller delivers it at once."""
        if not self._take(event):
            return False
        if self._flush_by is None:
            self._flush_by = now + self._period
        self._quiet_at = now + self._quiescent
        return True

    def next_deadline(self) -> float | None:
        """When to call L{wake}, or None."""
        return None if self._flush_by is None else min(self._flush_by, self._quiet_at)

    def wake(self, now: float) -> None:
        """Do what is due. Called when L{next_deadline} has passed."""
        deadline = self.next_deadline()
        if deadline is not None and deadline <= now:
            self.flush()

    def flush(self) -> None:
        """End the delay now."""
        self._flush_by = None
        self._outputs = [*self._outputs, *self._combine()]

    def take_output(self) -> Sequence[Combined]:
        """Return the combined events since the last call, in order."""
        taken, self._outputs = self._outputs, []
        return taken

    @abstractmethod
    def _take(self, event: Input) -> bool:
        """
        Store an event.

        @return: False if it is not coalesced.
        """

    @abstractmethod
    def _combine(self) -> Sequence[Combined]:
        """Combine and return the stored events."""


class MemberCoalescer(Coalescer[MemberEvent, MembersChanged]):
    """
    Reports only the last event of each member. It is dropped if it equals the member's previous one, for example if a
    member failed and came back in time. Updates are always reported.
    """

    def __init__(self, period: float, quiescent: float) -> None:
        super().__init__(period, quiescent)
        self._latest: dict[str, MemberEvent] = {}
        self._reported: dict[str, EventKind] = {}

    def _take(self, event: MemberEvent) -> bool:
        self._latest[event.member.name] = event
        return True

    def _combine(self) -> list[MembersChanged]:
        """One event of each kind, in the order of L{EventKind}."""
        latest, self._latest = self._latest, {}
        members: dict[EventKind, list[Member]] = {kind: [] for kind in EventKind}
        for name, (kind, member) in latest.items():
            if self._reported.get(name) is kind and kind is not EventKind.UPDATE:
                continue
            self._reported[name] = kind
            if kind is EventKind.REAP:  # the member is forgotten
                del self._reported[name]
            members[kind].append(member)
        return [MembersChanged(kind, tuple(changed)) for kind, changed in members.items() if changed]


class UserEventCoalescer(Coalescer[UserEventReceived, UserEventReceived]):
    """Reports only the events with the latest Lamport time, among those of one name that may be coalesced."""

    def __init__(self, period: float, quiescent: float) -> None:
        super().__init__(period, quiescent)
        self._latest: dict[str, list[UserEventReceived]] = {}

    def _take(self, event: UserEventReceived) -> bool:
        if not event.coalesce:
            return False
        latest = self._latest.get(event.name)
        if latest is None or latest[0].l_time < event.l_time:
            self._latest[event.name] = [event]
        elif latest[0].l_time == event.l_time:
            latest.append(event)
        return True

    def _combine(self) -> list[UserEventReceived]:
        latest, self._latest = self._latest, {}
        return [event for events in latest.values() for event in events]
