"""
Stream the log to HTTP clients.

Source: Consul's documentation of C{/v1/agent/monitor}.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.logger import ILogObserver, LogEvent, Logger, LogLevel, LogPublisher, globalLogPublisher
from zope.interface import implementer

from txconsul.agent.event_stream import EventStream
from txconsul.agent.logs.formatting import LEVELS, json_line, text_line
from txconsul.errors import BadRequest, Unavailable

#: Lines that are stored for a slow client, as in Consul. Further lines are dropped and counted.
QUEUED_LINES_MAX = 512
#: Maximum number of clients. For each of them, every line is formatted when it is logged.
STREAMS_MAX = 64

_ORDER = tuple(LogLevel.iterconstants())


@implementer(ILogObserver)
class LogStream(EventStream):
    """The log lines for one client."""

    def __init__(
        self, level: LogLevel, render: Callable[[LogEvent], str], ended: Callable[[LogStream], object]
    ) -> None:
        super().__init__(QUEUED_LINES_MAX, ended)
        self.level = level
        self._from = _ORDER.index(level)
        self._render = render

    def __call__(self, event: LogEvent) -> None:
        """Add a log event."""
        level = event.get("log_level")
        if level is not None and _ORDER.index(level) >= self._from:
            self.put(lambda: self._render(event))


class LogStreams:
    """
    All clients that follow the log.

    @ivar changed: called when their number has changed.
    """

    _log = Logger("txconsul.agent")

    def __init__(self, publisher: LogPublisher = globalLogPublisher) -> None:
        self._publisher = publisher
        self._open: list[LogStream] = []
        self.changed: Callable[[], object] = lambda: None

    def follow(self, level: str, json: bool) -> LogStream:
        """
        Stream the log from now on.

        @raise BadRequest: the log level does not exist.
        @raise Unavailable: there are too many clients.
        """
        minimum = LEVELS.get(level.lower())
        if minimum is None:
            raise BadRequest(f"Unknown log level: {level}")
        if len(self._open) >= STREAMS_MAX:
            raise Unavailable(f"{STREAMS_MAX} clients watch the log already")
        stream = LogStream(minimum, json_line if json else text_line, self._remove_stream)
        self._open.append(stream)
        self._publisher.addObserver(stream)
        self.changed()
        return stream

    @property
    def shows_debug(self) -> bool:
        """Whether a client follows the debug level."""
        return any(stream.level is LogLevel.debug for stream in self._open)

    def _remove_stream(self, stream: LogStream) -> None:
        self._publisher.removeObserver(stream)
        self._open.remove(stream)
        self.changed()
        if stream.dropped:
            self._log.warn("Dropped logs during monitor request: dropped_count={count}", count=stream.dropped)

    def end(self) -> None:
        """End all streams, because the agent stops."""
        for stream in list(self._open):
            stream.end()
