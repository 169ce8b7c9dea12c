"""
Send the log to the machine's syslog.

Source: Consul's documentation of C{enable_syslog} and C{syslog_facility}; RFC 3164 for the priority.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Sequence

from twisted.logger import ILogObserver, LogEvent, Logger, LogLevel
from zope.interface import implementer

from txconsul.agent.logs.formatting import json_line, text_message
from txconsul.system.sockets import UNIX_DATAGRAM_BYTES_MAX
from txconsul.system.unix_sender import UnixSender

#: Where syslog programs listen.
SOCKETS = ("/dev/log", "/var/run/syslog", "/var/run/log")
#: The name of the program in each line.
TAG = "consul"
#: Longer lines are cut: syslog programs do so as well.
LINE_BYTES_MAX = min(8192, UNIX_DATAGRAM_BYTES_MAX)

_FIRST = ("KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP")
FACILITIES = {name: code for code, name in enumerate(_FIRST)} | {f"LOCAL{number}": 16 + number for number in range(8)}

#: The severities that Consul gives to its log levels.
_SEVERITIES = {LogLevel.debug: 6, LogLevel.info: 5, LogLevel.warn: 4, LogLevel.error: 3, LogLevel.critical: 2}

_log = Logger("txconsul.agent")


def known_facility(configured: str) -> str:
    """The facility of C{syslog_facility}. For an unknown one, a warning says which is used instead."""
    facility = configured.upper()
    if facility in FACILITIES:
        return facility
    _log.warn("syslog_facility is unknown, LOCAL0 is used: facility={facility}", facility=configured)
    return "LOCAL0"


@implementer(ILogObserver)
class Syslog:
    """
    Sends log events to syslog, and never waits for it. Lines are lost while syslog does not run, or is very far behind;
    a later line has their number.
    """

    def __init__(
        self,
        facility: str,
        *,
        json: bool = False,
        tag: str = TAG,
        sockets: Sequence[str] = SOCKETS,
        seconds: Callable[[], float] = time.monotonic,
    ) -> None:
        """
        @param facility: one of L{FACILITIES}.
        @param sockets: paths; the first one that accepts datagrams is used, else the first that accepts a stream.
        @param seconds: a monotonic clock.
        """
        self._facility = FACILITIES[facility]
        self._tag = tag
        self._message = json_line if json else text_message
        self._sender = UnixSender(sockets, (socket.SOCK_DGRAM, socket.SOCK_STREAM), seconds)
        self._lost = 0

    @property
    def is_open(self) -> bool:
        """Whether syslog runs."""
        return self._sender.is_connected

    @property
    def error(self) -> str:
        """See L{LogDestination<txconsul.agent.logs.watch.LogDestination>}."""
        return "" if self.is_open else "syslog does not run"

    @property
    def stalled_seconds(self) -> float:
        """See L{LogDestination<txconsul.agent.logs.watch.LogDestination>}."""
        return self._sender.stalled_seconds

    def try_again(self) -> None:
        """See L{LogDestination<txconsul.agent.logs.watch.LogDestination>}."""
        self._sender.connect_if_due()

    def __call__(self, event: LogEvent) -> None:
        """Send a log event."""
        at = event.get("log_time") or time.time()
        if self._lost:
            notice = {"log_namespace": _log.namespace, "log_level": LogLevel.warn, "log_time": at}
            if not self._send_event({**notice, "log_format": f"syslog did not get all lines: lost={self._lost}"}, at):
                self._lost = 0
        self._lost += self._send_event(event, at)

    def _send_event(self, event: LogEvent, at: float) -> int:
        """Send an event line by line, and return the number of lost lines."""
        severity = _SEVERITIES.get(event.get("log_level"), 5)
        lines = self._message(event).removesuffix("\n").split("\n")  # JSON may contain Unicode's other line breaks
        return sum([not self.send(line, severity, at) for line in lines])

    def send(self, line: str, severity: int, at: float) -> bool:
        """Send a line, now or later. @param at: its time, in seconds since 1970. @return: False if it is dropped."""
        timestamp = time.strftime("%b %e %H:%M:%S", time.localtime(at))
        text = f"<{self._facility * 8 + severity}>{timestamp} {self._tag}[{os.getpid()}]: {line}"
        return self._sender.send(text.encode("utf-8", "backslashreplace")[:LINE_BYTES_MAX])

    def close(self) -> None:
        """Close the socket."""
        self._sender.close()
