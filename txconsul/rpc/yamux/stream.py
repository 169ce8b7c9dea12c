"""
One stream of a yamux session: its state, its flow control windows, and its unsent data.

Source: docs/internals/wire/rpc.md, section 2; hashicorp/yamux, spec.md.
"""

from __future__ import annotations

import typing
from enum import Enum

import msgspec

#: The initial window of a stream: the bytes that each side may send before a window update.
INITIAL_WINDOW = 256 * 1024


class StreamState(Enum):
    """The state of a stream."""

    OPEN = "open"
    LOCAL_ENDED = "local side ended"
    REMOTE_ENDED = "remote side ended"
    CLOSED = "closed"
    RESET = "reset"


class StreamEvent(Enum):
    """The events of a stream."""

    SENT_FIN = "sent FIN"
    GOT_FIN = "got FIN"
    SENT_RST = "sent RST"
    GOT_RST = "got RST"


#: The valid transitions. Any other event is a protocol error, or an error of this side.
TRANSITIONS: dict[tuple[StreamState, StreamEvent], StreamState] = {
    (StreamState.OPEN, StreamEvent.SENT_FIN): StreamState.LOCAL_ENDED,
    (StreamState.OPEN, StreamEvent.GOT_FIN): StreamState.REMOTE_ENDED,
    (StreamState.LOCAL_ENDED, StreamEvent.GOT_FIN): StreamState.CLOSED,
    (StreamState.REMOTE_ENDED, StreamEvent.SENT_FIN): StreamState.CLOSED,
} | {
    (state, event): StreamState.RESET
    for state in (StreamState.OPEN, StreamState.LOCAL_ENDED, StreamState.REMOTE_ENDED)
    for event in (StreamEvent.SENT_RST, StreamEvent.GOT_RST)
}


class StreamReceiver(typing.Protocol):
    """Handles the events of a stream."""

    def received(self, data: bytes) -> None:
        """Data was received. C{Multiplex.consumed} must be called for it, to open the window again."""

    def ended(self) -> None:
        """The other side has ended its direction."""

    def flushed(self) -> None:
        """The unsent data has been sent."""

    def broken(self, why: str) -> None:
        """The stream was lost. No other method is called after this."""


class YamuxStream(msgspec.Struct, eq=False):
    """
    One stream.

    @ivar id: its number in the session.
    @ivar state: see L{TRANSITIONS}.
    @ivar receiver: the handler of its events, set by the user of the session.
    @ivar send_window: bytes that this side may send now.
    @ivar receive_window: bytes that the other side may send now.
    @ivar consumed: bytes that were handled, but are not yet part of a window update.
    @ivar unsent: data that waits for a window, or for the stream to be announced. It has few pieces, and
        an empty deque would triple the size of a stream.
    @ivar ending: send FIN after the unsent data.
    @ivar announced: the first frame of the stream was sent or received.
    @ivar acknowledged: both sides know the stream. Before that, a stream that was opened here has a timeout.
    """

    id: int
    state: StreamState = StreamState.OPEN
    receiver: StreamReceiver | None = None
    send_window: int = INITIAL_WINDOW
    receive_window: int = INITIAL_WINDOW
    consumed: int = 0
    unsent: list[bytes] = msgspec.field(default_factory=list)
    ending: bool = False
    announced: bool = False
    acknowledged: bool = False

    @property
    def over(self) -> bool:
        """Whether the stream is closed in both directions."""
        return self.state is StreamState.CLOSED or self.state is StreamState.RESET

    def __repr__(self) -> str:
        return f"<Stream {self.id}: {self.state.value}>"
