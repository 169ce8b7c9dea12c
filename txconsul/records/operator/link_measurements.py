"""What the doctor measures on the link from an agent to a server."""

from __future__ import annotations

from txconsul.records.base import Duration, Record

#: The size of a large message. It fills a jumbo frame, and still fits into TCP's first window.
LARGE_BYTES = 10_000
#: What has become of a large message. It only arrives at a server that cannot send it back.
RETURNS, ARRIVES, DROPPED, UNDECIDED = "returns", "arrives", "dropped", "unknown"
#: The share of the pings that a link may lose.
USABLE_LOSS = 0.08
#: With so many more, a link that loses 2 % in each direction counts as lossy in about one of a million measurements.
_LOST_BY_CHANCE = 9
_GAPS_MIN = 6


class EchoMessage(Record, frozen=True):
    """A text that a server sends back."""

    datacenter: str = ""
    text: str = ""


class LinkMeasurement(Record, frozen=True):
    """
    The link from the reporting agent to one server.

    @ivar datacenter: that of the server; empty for the agent's own.
    @ivar responds: the server runs, and accepts connections.
    @ivar round_trip: the median of the pings; 0 if none got a response.
    @ivar call_time: how long a small call has waited on the connection that all calls to this server share.
    @ivar pings: how many were sent by UDP. Of these, C{lost} got no response, in C{gaps} separate places.
    @ivar large_message: L{RETURNS}, L{ARRIVES}, L{DROPPED} or L{UNDECIDED}.
    @ivar unfinished: the measurement goes on. The loss and C{large_message} may still be those of the last one.
    """

    node: str = ""
    datacenter: str = ""
    responds: bool = False
    round_trip: Duration = 0
    call_time: Duration = 0
    pings: int = 0
    lost: int = 0
    gaps: int = 0
    large_message: str = UNDECIDED
    unfinished: bool = False

    @property
    def is_lossy(self) -> bool:
        """Whether more pings are lost than a usable link loses by chance. A short outage leaves only one gap."""
        return self.lost >= USABLE_LOSS * self.pings + _LOST_BY_CHANCE and self.gaps >= _GAPS_MIN
