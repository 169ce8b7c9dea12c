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
        why = "i/o timeout"
    elif reason.check(DNSLookupError):
        why = f"lookup {host}: no such host"
    elif reason.check(ConnectError, OSError):
        number = getattr(reason.value, "osError", None) or getattr(reason.value, "errno", None)
        why = f"connect: {system_error(OSError(number, ''))}" if isinstance(number, int) else reason.getErrorMessage()
    else:
        return None
    return f"dial {target}: {why}"
