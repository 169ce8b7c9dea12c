"""
The user events of a Serf node, sent and received. Each event is reported once.

Source: docs/internals/wire/gossip.md, section 5.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from txconsul.serf.dedup_buffer import DedupBuffer
from txconsul.serf.messages import EventsAtTime, UserEventMessage, UserEventsEntry, write
from txconsul.serf.outputs import UserEventReceived
from txconsul.serf.settings import MessageTooLarge, Settings
from txconsul.swim.broadcasts import Broadcasts


class UserEventQueue:
    """
    @ivar queue: events to send.
    @ivar seen: the events seen so far; its clock gives this node's events their time.
    """

    def __init__(self, settings: Settings, emit: Callable[[UserEventReceived], None]) -> None:
        """@param emit: receives each new event, including this node's own."""
        self.queue = Broadcasts()
        self.seen: DedupBuffer[tuple[str, bytes]] = DedupBuffer()
        self._settings = settings
        self._emit = emit

    def broadcast(self, name: str, payload: bytes, *, coalesce: bool) -> int:
        """
        Send a user event to all members, including this one.

        @return: its Lamport time.
        @raise MessageTooLarge: name and payload are too long.
        """
        most = self._settings.event_bytes_max
        if len(name.encode("utf-8", "surrogateescape")) + len(payload) > most:
            raise MessageTooLarge(f"user event exceeds configured limit of {most} bytes before encoding")
        l_time = self.seen.clock.time
        event = UserEventMessage(cc=coalesce, l_time=l_time, name=name, payload=payload or None)
        raw = write(event)
        if len(raw) > most:
            raise MessageTooLarge(f"encoded user event exceeds configured limit of {most} bytes after encoding")
        self.receive(event)
        self.queue.queue("", raw)
        return l_time

    def receive(self, event: UserEventMessage) -> bool:
        """
        Handle an event.

        @return: whether to send it on.
        """
        payload = event.payload or b""
        if not self.seen.is_new(event.l_time, (event.name, payload), len(event.name) + len(payload)):
            return False
        self._emit(UserEventReceived(event.l_time, event.name, payload, event.cc))
        return True

    def ring(self) -> tuple[EventsAtTime | None, ...]:
        """The last events, as a push/pull contains them."""
        return tuple([None if slot is None else _entry(*slot) for slot in self.seen.slots()])

    def receive_recent(self, ring: Sequence[EventsAtTime | None]) -> None:
        """Handle the last events of another node; some may be new."""
        for slot in ring:
            if slot is not None:
                for entry in slot.events or ():
                    self.receive(UserEventMessage(l_time=slot.l_time, name=entry.name, payload=entry.payload))


def _entry(l_time: int, event: Sequence[tuple[str, bytes]]) -> EventsAtTime:
    """The events with one Lamport time."""
    entries = [UserEventsEntry(name=name, payload=payload or None) for name, payload in event]
    return EventsAtTime(events=tuple(entries), l_time=l_time)
