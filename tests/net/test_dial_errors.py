"""Failed connections, in the words of Go's programs."""

import errno

from twisted.internet.address import IPv4Address
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.error import (
    ConnectError,
    ConnectingCancelledError,
    ConnectionRefusedError,
    DNSLookupError,
    NoRouteError,
    TimeoutError,
)
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from txconsul.net.dial_errors import dial_error


class DialErrorTests(SynchronousTestCase):
    """The text for each error."""

    def test_words(self) -> None:
        """
        C{dial_error} gives each kind of connection error its text in Go's wording, and returns C{None} for other
        errors.
        """
        for error, why in (
            (ConnectionRefusedError(), "dial tcp h:1: connect: connection refused"),
            (NoRouteError(errno.ENETUNREACH, "x"), "dial tcp h:1: connect: network is unreachable"),
            (OSError(errno.EHOSTUNREACH, "x"), "dial tcp h:1: connect: no route to host"),
            (TimeoutError(), "dial tcp h:1: i/o timeout"),
            (DeferredTimeout(), "dial tcp h:1: i/o timeout"),
            (ConnectingCancelledError(IPv4Address("TCP", "h", 1)), "dial tcp h:1: operation was canceled"),
            (DNSLookupError(), "dial tcp h:1: lookup h: no such host"),
            (ConnectError(string="odd"), "dial tcp h:1: An error occurred while connecting: odd."),
            (ValueError("x"), None),
        ):
            self.assertEqual(dial_error(Failure(error), "tcp h:1", "h"), why)


class PortTests(SynchronousTestCase):
    def test_outOfRange(self) -> None:
        """A port above 65535 is described as a failed dial with "invalid port"."""
        reason = Failure(OverflowError("connect_ex(): port must be 0-65535."))
        self.assertEqual(dial_error(reason, "tcp 10.0.0.1:80800"), "dial tcp 10.0.0.1:80800: invalid port")
