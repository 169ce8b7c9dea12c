"""Streaming the log to clients."""

import json
from typing import Any

from twisted.internet.defer import Deferred
from twisted.logger import Logger, LogPublisher
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.logs.streams import QUEUED_LINES_MAX, STREAMS_MAX, LogStream, LogStreams
from txconsul.errors import BadRequest, Unavailable


class LogStreamTests(SynchronousTestCase):
    """C{/v1/agent/monitor}, without HTTP."""

    def setUp(self) -> None:
        """Create a separate log."""
        self.publisher = LogPublisher()
        self.streams = LogStreams(self.publisher)
        self.log = Logger("txconsul.dns", observer=self.publisher)

    def take(self, stream: LogStream) -> list[Any]:
        """Return the next lines, or the results of Deferreds."""
        found: list[Any] = []
        piece = next(stream)
        if isinstance(piece, Deferred):
            piece.addBoth(found.append)
        else:
            found.append(piece)
        return found

    def test_levels(self) -> None:
        """A client gets the lines of its level and above, from its start on."""
        self.log.error("before")
        stream = self.streams.follow("WARN", False)
        self.log.info("low")
        self.log.warn("high {what}", what="enough")
        (lines,) = self.take(stream)
        self.assertRegex(lines, rb"^\S+Z \[WARN\]  agent.dns: high enough\n$")

    def test_asJSON(self) -> None:
        """
        A log stream in JSON mode returns each event as one line with a JSON object, whose C{@message} is the text.
        """
        stream = self.streams.follow("trace", True)
        self.log.debug("a")
        self.log.debug("b")
        (lines,) = self.take(stream)
        self.assertEqual([json.loads(line)["@message"] for line in lines.splitlines()], ["a", "b"])

    def test_waiting(self) -> None:
        """A client that has read everything gets the next line in the same turn."""
        stream = self.streams.follow("info", False)
        found = self.take(stream)
        self.assertEqual(found, [])
        self.log.info("now")
        self.assertEqual(len(found), 1)
        self.assertTrue(found[0].endswith(b"now\n"))

    def test_slowWatcher(self) -> None:
        """For a slow client, a limited number of lines is stored; the number of dropped ones is logged at its end."""
        counts: list[str] = []
        self.patch(LogStreams, "_log", Logger("txconsul.agent", observer=lambda event: counts.append(event["count"])))
        stream = self.streams.follow("info", False)
        for number in range(QUEUED_LINES_MAX + 3):
            self.log.info("{number}", number=number)
        (lines,) = self.take(stream)
        self.assertEqual(len(lines.splitlines()), QUEUED_LINES_MAX)
        stream.close()
        self.assertEqual(counts, [3])

    def test_leaving(self) -> None:
        """Cancelling a client's wait for the next line ends its stream and removes the log observer."""
        stream = self.streams.follow("info", False)
        waiting = next(stream)
        assert isinstance(waiting, Deferred)
        waiting.addErrback(lambda _: None)
        waiting.cancel()
        self.log.info("x")
        self.assertRaises(StopIteration, next, stream)
        self.assertEqual(self.publisher._observers, [])

    def test_end(self) -> None:
        """When the agent stops, clients still get the stored lines, and then the end."""
        first, second = (self.streams.follow("info", False) for _ in range(2))
        found = self.take(first)
        self.log.info("last words")
        self.streams.end()
        self.assertTrue(found[0].endswith(b"last words\n"))
        self.assertTrue(self.take(second)[0].endswith(b"last words\n"))
        for stream in (first, second):
            self.assertRaises(StopIteration, next, stream)

    def test_endWhileWaiting(self) -> None:
        """When the streams are ended, a client that waits for a line gets an empty piece, and then its stream stops."""
        stream = self.streams.follow("info", False)
        found = self.take(stream)
        self.streams.end()
        self.assertEqual(found, [b""])
        self.assertRaises(StopIteration, next, stream)

    def test_refused(self) -> None:
        """Unknown levels are refused, and the number of clients is limited."""
        error = self.assertRaises(BadRequest, self.streams.follow, "loud", False)
        self.assertEqual(str(error), "Unknown log level: loud")
        for _ in range(STREAMS_MAX):
            self.streams.follow("err", False)
        self.assertRaises(Unavailable, self.streams.follow, "err", False)
