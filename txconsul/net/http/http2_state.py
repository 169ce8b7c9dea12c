"""
The state of an HTTP/2 connection, with graceful shutdown.

Source: RFC 9113, section 6.8.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import Event

if TYPE_CHECKING:
    from hyperframe.frame import Frame, GoAwayFrame


@dataclass
class GoingAway(Event):
    """
    The other side accepts no new streams.

    @ivar last_stream_id: ours up to this one are still processed.
    """

    last_stream_id: int


class HTTP2State(H2Connection):
    """
    Running streams continue after a GOAWAY frame without an error; the event for it is L{GoingAway}. The base class
    refuses every frame after any GOAWAY, and has no public way to change that.
    """

    def _receive_goaway_frame(self, frame: GoAwayFrame) -> tuple[list[Frame], list[Event]]:
        if frame.error_code == ErrorCodes.NO_ERROR:
            return [], [GoingAway(frame.last_stream_id)]
        return super()._receive_goaway_frame(frame)

    def connection_lost(self) -> None:
        """End the base class's reference cycle, which would keep a frozen object. No more data can be received."""
        self._frame_dispatch_table.clear()
