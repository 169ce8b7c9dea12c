"""
One side of a control connection: the order of its messages, its tickets, its heartbeats and its bounds. No I/O.

Its outputs are bytes to send, the messages that the owner must act on, and the three kinds that are declared here.

Source: docs/internals/dial-out.md.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from txconsul.agent.dial_out.messages import (
    ERROR_LENGTH_MAX,
    ControlHeartbeat,
    ControlMessage,
    Hello,
    LogAnswer,
    LogQuestion,
    MessageReader,
    OpenFailed,
    OpenReady,
    OpenRequest,
    Packet,
    Refusal,
    Welcome,
    encode_message,
)
from txconsul.agent.dial_out.targets import OPEN_SECONDS, LinkTarget, NoWay, TargetRefused
from txconsul.errors import PeerMisbehaved

#: Seconds between two heartbeats: between datacenters, and within one, where gossip notices a failure first.
WAN_HEARTBEAT_SECONDS = 3.0
LAN_HEARTBEAT_SECONDS = 15.0
#: The connection ends when nothing has arrived for the time of so many heartbeats.
MISSED_HEARTBEATS_MAX = 3
#: Seconds from the start of a connection until its L{Welcome}.
HELLO_SECONDS = 8.0
#: The most connections that one side may be asking for at a time.
REQUESTS_MAX = 1024
#: The most bytes that are added to a full send buffer.
UNSENT_BYTES_MAX = 1 << 20


class HeartbeatDue(NamedTuple):
    """Output: send a L{ControlHeartbeat}."""


class Overdue(NamedTuple):
    """Output: stop serving a request of the other side, which no longer waits."""

    ticket: str


class ControlEnded(NamedTuple):
    """
    The last output: abort the connection, and all that were opened through it.

    @ivar is_silent: whether the other side has stopped sending. It may still be running.
    """

    why: str
    is_silent: bool = False


class _State(Enum):
    AWAITS_HELLO = auto()
    AWAITS_ANSWER = auto()
    DECIDES = auto()
    AWAITS_WELCOME = auto()
    HAS_ACCEPTED = auto()
    WAS_ACCEPTED = auto()
    ENDED = auto()


#: The messages that the other side may send in each state.
_EXPECTED: dict[_State, tuple[type[ControlMessage], ...]] = {
    _State.AWAITS_HELLO: (Hello,),
    _State.AWAITS_ANSWER: (LogAnswer,),
    _State.DECIDES: (),
    _State.ENDED: (),
    _State.AWAITS_WELCOME: (LogQuestion, Welcome, Refusal),
    _State.HAS_ACCEPTED: (ControlHeartbeat, Packet, OpenRequest, OpenFailed),
    _State.WAS_ACCEPTED: (ControlHeartbeat, Packet, OpenRequest, OpenFailed, OpenReady, Welcome),
}


class ControlCore:
    """
    Each ticket is valid for one connection, and for L{OPEN_SECONDS}.

    @ivar heartbeat_seconds: may be changed until the connection is accepted.
    @ivar _asked: the tickets of this side's requests, with their deadlines, the earliest first. C{_served} has those
        of the other side.
    @ivar _unsent: the bytes that were sent since the send buffer became full; None while it is not.
    """

    def __init__(self, now: float, heartbeat_seconds: float, hello: Hello | None = None) -> None:
        """
        Begin a connection that is not yet accepted.

        @param hello: sent at once by the side that has dialed; None for the other side.
        """
        self.heartbeat_seconds = heartbeat_seconds
        self._state = _State.AWAITS_HELLO if hello is None else _State.AWAITS_WELCOME
        self._reader = MessageReader()
        self._output: list[object] = []
        self._asked: dict[str, float] = {}
        self._served: dict[str, float] = {}
        self._unsent: int | None = None
        self._heard_at = now
        self._heartbeat_at = now
        self._welcome_deadline = now + HELLO_SECONDS
        if hello is not None:
            self.send(hello)

    @property
    def is_open(self) -> bool:
        """Whether the side that has dialed is accepted, and the connection has not ended."""
        return self._state in (_State.HAS_ACCEPTED, _State.WAS_ACCEPTED)

    def is_late(self, now: float) -> bool:
        """Return whether a heartbeat of the other side is missing."""
        return now - self._heard_at > 1.2 * self.heartbeat_seconds

    def take_output(self) -> list[object]:
        """Return all outputs since the last call."""
        output, self._output = self._output, []
        return output

    def end(self, why: str, *, is_silent: bool = False) -> None:
        """End the connection, unless it has ended. Outputs that were not taken are dropped, except a refusal."""
        if self._state is not _State.ENDED:
            self._state = _State.ENDED
            self._asked.clear()
            self._served.clear()
            self._output = [*(one for one in self._output if isinstance(one, Refusal)), ControlEnded(why, is_silent)]

    # ---- sending ----

    def send(self, message: ControlMessage) -> None:
        """Send a message that concerns no ticket. A packet is dropped if it is too long or would have to wait."""
        if not isinstance(message, Packet):
            self._write(encode_message(message))
        elif self._unsent is None:
            try:
                self._write(encode_message(message))
            except ValueError:
                return
        if isinstance(message, LogQuestion) and self._state is _State.DECIDES:
            self._state = _State.AWAITS_ANSWER
        elif isinstance(message, Welcome) and self._state is _State.DECIDES:
            self._state = _State.HAS_ACCEPTED

    def set_buffer_full(self, is_full: bool) -> None:
        """The transport's send buffer has become full, or empty."""
        self._unsent = (self._unsent or 0) if is_full else None

    def _write(self, data: bytes) -> None:
        if self._unsent is not None:
            self._unsent += len(data)
            if self._unsent > UNSENT_BYTES_MAX:
                self.end("the other side does not read")
        if self._state is not _State.ENDED:
            self._output.append(data)

    # ---- tickets ----

    def ask(self, ticket: str, target: LinkTarget, now: float) -> None:
        """
        Ask for a connection. A L{OpenReady} or a L{OpenFailed} follows, unless L{settle} or the end comes first.

        @raise NoWay: this connection cannot take a request now.
        @raise TargetRefused: no message can hold this target.
        """
        if not self.is_open:
            raise NoWay("the control connection was lost")
        if len(self._asked) >= REQUESTS_MAX:
            raise NoWay(f"{REQUESTS_MAX} connections are being opened already")
        try:
            data = encode_message(OpenRequest(ticket, target))
        except ValueError as error:
            raise TargetRefused(f"its name cannot be sent: {error}") from None
        self._asked[ticket] = now + OPEN_SECONDS
        self._write(data)

    def settle(self, ticket: str) -> None:
        """Forget a ticket of either side: its connection is open, or is no longer wanted."""
        self._asked.pop(ticket, None)
        self._served.pop(ticket, None)

    def fail(self, ticket: str, error: str, *, is_final: bool = False) -> None:
        """Respond to a request of the other side with an error, unless it has had its response."""
        if self._served.pop(ticket, None) is not None:
            self.send(OpenFailed(ticket, error.encode(errors="replace").decode()[:ERROR_LENGTH_MAX], is_final))

    # ---- receiving ----

    def receive(self, data: bytes, now: float) -> None:
        """Handle received bytes."""
        if self._state is _State.ENDED:
            return
        self._heard_at = now
        try:
            for message in self._reader.read(data):
                self._on_message(message, now)
        except PeerMisbehaved as error:
            self.end(str(error))

    def _on_message(self, message: ControlMessage, now: float) -> None:
        if type(message) not in _EXPECTED[self._state]:
            raise PeerMisbehaved(f"a message of the kind {message.__struct_config__.tag} is not expected")
        match message:
            case OpenRequest():
                self._on_open(message, now)
                return
            case OpenReady() | OpenFailed() if self._asked.pop(message.ticket, None) is None:
                return  # this side no longer waits
            case Hello() | LogAnswer():
                self._state = _State.DECIDES
            case Welcome():
                self._state = _State.WAS_ACCEPTED
        self._output.append(message)
        if isinstance(message, Refusal):
            self.end(message.error)

    def _on_open(self, message: OpenRequest, now: float) -> None:
        if message.ticket in self._served or message.ticket in self._asked:
            raise PeerMisbehaved("a ticket is used twice")
        if len(self._served) >= REQUESTS_MAX:
            self.send(OpenFailed(message.ticket, f"{REQUESTS_MAX} connections are being opened already"))
        else:
            self._served[message.ticket] = now + OPEN_SECONDS
            self._output.append(message)

    # ---- time ----

    @property
    def _silence_deadline(self) -> float:
        return self._heard_at + MISSED_HEARTBEATS_MAX * self.heartbeat_seconds

    def next_deadline(self) -> float | None:
        """Return when L{wake} must be called."""
        if not self.is_open:
            return None if self._state is _State.ENDED else self._welcome_deadline
        tickets = (next(iter(table.values())) for table in (self._asked, self._served) if table)
        return min(self._heartbeat_at, self._silence_deadline, *tickets)

    def wake(self, now: float) -> None:
        """Do what is due."""
        if not self.is_open:
            if now >= self._welcome_deadline:
                self.end(f"no response within {HELLO_SECONDS:g} s")
            return
        if now >= self._silence_deadline:
            self.end(f"nothing has arrived for {MISSED_HEARTBEATS_MAX * self.heartbeat_seconds:g} s", is_silent=True)
            return
        if now >= self._heartbeat_at:
            self._heartbeat_at = now + self.heartbeat_seconds
            self._output.append(HeartbeatDue())
        too_late = f"no connection within {OPEN_SECONDS:g} s"
        for ticket in _due(self._asked, now):
            del self._asked[ticket]
            self._output.append(OpenFailed(ticket, too_late))
        for ticket in _due(self._served, now):
            self._output.append(Overdue(ticket))
            self.fail(ticket, too_late)


def _due(deadlines: dict[str, float], now: float) -> list[str]:
    return [ticket for ticket, deadline in deadlines.items() if deadline <= now]
