"""Errors of connection attempts, with the messages of Go's programs."""

from __future__ import annotations

from twisted.internet.defer import CancelledError
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.error import (
    ConnectError,
    ConnectingCancelledError,
    ConnectionRefusedError,
    DNSLookupError,
    TimeoutError,
)
from twisted.python.failure import Failure

from txconsul.net.os_errors import system_error

NO_SUCH_HOST, TIMED_OUT = "no such host", "i/o timeout"


class LookupFailed(DNSLookupError):
    """No address of a name was found."""

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(f"lookup {name}: {reason}")
        self.reason = reason

    def __str__(self) -> str:
        return str(self.args[0])


class LookupCancelled(CancelledError):
    """A connection attempt was cancelled during its lookup. The text is the name."""


def lookup_error(error: BaseException | None, host: str) -> str:
    """Return Go's error message for a L{DNSLookupError} of any network."""
    return str(error) if isinstance(error, LookupFailed) else f"lookup {host}: {NO_SUCH_HOST}"


def as_cancelled(reason: Failure) -> Failure:
    """An errback that replaces Twisted's error for a cancelled connection attempt by L{CancelledError}."""
    if reason.check(ConnectingCancelledError):
        raise CancelledError()
    return reason


def dial_error(reason: Failure, target: str, host: str = "") -> str | None:
    """
    Return Go's error message for a failed connection attempt.

    @param target: such as C{tcp 10.0.0.1:8301}.
    @param host: the host's name, for errors of its lookup.
    @return: None if the failure is not of a connection attempt.
    """
    if reason.check(ConnectionRefusedError):
        why = "connect: connection refused"
    elif reason.check(TimeoutError, DeferredTimeout):
        why = TIMED_OUT
    elif reason.check(ConnectingCancelledError):  # its own text is only the address, as a Python object
        why = "operation was canceled"
    elif reason.check(DNSLookupError):
        why = lookup_error(reason.value, host)
    elif reason.check(OverflowError):  # the catalog accepts any number
        why = "invalid port"
    elif reason.check(ConnectError, OSError):
        number = getattr(reason.value, "osError", None) or getattr(reason.value, "errno", None)
        why = f"connect: {system_error(OSError(number, ''))}" if isinstance(number, int) else reason.getErrorMessage()
    else:
        return None
    return f"dial {target}: {why}"
