"""
Format twisted.logger's events as Consul's log lines, in text or JSON.

Source: Consul's documentation of C{log_level}, C{log_json}, C{log_file} and its rotation; hclog's two formats.
"""

from __future__ import annotations

import atexit
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import msgspec
from twisted.logger import (
    FilteringLogObserver,
    ILogObserver,
    LogEvent,
    LogLevel,
    LogLevelFilterPredicate,
    formatEvent,
    globalLogBeginner,
)
from twisted.python.reflect import safe_str
from zope.interface import implementer

from txconsul.agent.logs.thread import LogThread, Out
from txconsul.errors import error_text
from txconsul.language.file_contents import without_file_contents

if TYPE_CHECKING:
    from txconsul.agent.logs.watch import LogDestination
from txconsul.errors import TxconsulError

#: Consul's log levels, and those of twisted.logger, which has no trace level.
LEVELS = {
    "trace": LogLevel.debug,
    "debug": LogLevel.debug,
    "info": LogLevel.info,
    "warn": LogLevel.warn,
    "err": LogLevel.error,
    "error": LogLevel.error,
}

#: The text of each level, with a fixed width.
_LEVEL_LABELS = {
    LogLevel.debug: ("[DEBUG]", "debug"),
    LogLevel.info: ("[INFO] ", "info"),
    LogLevel.warn: ("[WARN] ", "warn"),
    LogLevel.error: ("[ERROR]", "error"),
    LogLevel.critical: ("[ERROR]", "error"),
}

_PACKAGE = "txconsul."


def _module(event: LogEvent) -> str:
    """Return the component that logged the event, in Consul's format: C{agent}, C{agent.http}, C{agent.consensus}."""
    name = str(event.get("log_namespace") or "-")
    if name == "log_legacy" or name.startswith("twisted."):  # the first is from twisted.python.log
        return "twisted"
    if not name.startswith(_PACKAGE):
        return name
    part = name.split(".")[1]
    return part if part == "agent" else f"agent.{part}"


def _format_time(event: LogEvent) -> str:
    at = datetime.fromtimestamp(event.get("log_time") or 0.0, UTC)
    return at.strftime("%Y-%m-%dT%H:%M:%S.") + f"{at.microsecond // 1000:03d}Z"


def _format_message(event: LogEvent) -> str:
    empty = {key: error_text(one) for key, one in event.items() if isinstance(one, Exception) and not safe_str(one)}
    text = formatEvent(event | empty if empty else event)
    failure = event.get("log_failure")
    # An error that was raised deliberately needs no traceback.
    if failure and isinstance(failure.value, TxconsulError):
        text = f"{text}: {error_text(failure)}"
    return without_file_contents(text)


def _traceback(event: LogEvent) -> str:
    """Return the traceback of an unexpected error; otherwise an empty string."""
    failure = event.get("log_failure")
    if failure is None or isinstance(failure.value, TxconsulError):
        return ""
    return without_file_contents(failure.getTraceback())


def _escape(text: str) -> str:
    """
    Escape line breaks and control characters. Clients control parts of the text, and must not be able to forge log
    lines or send commands to a terminal.
    """
    if text.isprintable():
        return text
    return "".join([letter if letter.isprintable() else letter.encode("unicode_escape").decode() for letter in text])


def text_line(event: LogEvent) -> str:
    """
    Format an event as C{2026-01-02T03:04:05.678Z [INFO]  agent.http: what happened}, with a line break. A traceback is
    indented.
    """
    level, _ = _LEVEL_LABELS.get(event.get("log_level"), _LEVEL_LABELS[LogLevel.info])
    return f"{_format_time(event)} {level} {text_message(event)}\n"


def text_message(event: LogEvent) -> str:
    """Format an event's module and message, without time and level."""
    lines = [f"{_module(event)}: {_escape(_format_message(event))}"]
    lines += [f"  {_escape(line)}" for line in _traceback(event).split("\n") if line]
    return "\n".join(lines)


def json_line(event: LogEvent) -> str:
    """Format an event as a JSON object with hclog's names, with a line break."""
    _, level = _LEVEL_LABELS.get(event.get("log_level"), _LEVEL_LABELS[LogLevel.info])
    traceback = _traceback(event)
    text = f"{_format_message(event)}\n{traceback}" if traceback else _format_message(event)
    line = {
        "@level": level,
        "@message": text.encode("utf-8", "backslashreplace").decode(),
        "@module": _module(event),
        "@timestamp": _format_time(event),
    }
    return msgspec.json.encode(line).decode() + "\n"


@implementer(ILogObserver)
class BackgroundLines:
    """Writes lines in a thread. Warnings and errors wait briefly for it, since the process may be about to crash."""

    def __init__(self, out: Out, line: Callable[[LogEvent], str]) -> None:
        """@param line: formats an event."""
        self._line = line
        self.thread = LogThread(out, self._describe_loss)
        self.thread.try_again()  # a file is opened, or reported, before the first line
        atexit.register(self.close)

    def close(self) -> None:
        """Write the last lines. This happens by itself when the interpreter exits."""
        self.thread.close()

    def __call__(self, event: LogEvent) -> None:
        self.thread.write(self._line(event))
        if event.get("log_level") in (LogLevel.warn, LogLevel.error, LogLevel.critical):
            self.thread.flush()

    def _describe_loss(self, count: int) -> str:
        text = f"Log lines were lost, because their destination was too slow or failed: count={count}"
        return self._line(
            {"log_format": text, "log_level": LogLevel.warn, "log_namespace": __name__, "log_time": time.time()}
        )


def filter_by_level(inner: ILogObserver, level: str) -> ILogObserver:
    """Pass on the events of a level and above. @param level: one of L{LEVELS}, in any case."""
    return FilteringLogObserver(inner, [LogLevelFilterPredicate(defaultLogLevel=LEVELS[level.lower()])])


def start_logging(
    level: str, json: bool, file: Out | None = None, syslog: ILogObserver | None = None
) -> tuple[Callable[[str], None], dict[str, LogDestination]]:
    """
    Start logging to standard output, and also to a file and to syslog if they are given.

    @return: a function that changes the log level, and the threads that write, by the names of their destinations.
    """
    threshold = LogLevelFilterPredicate(defaultLogLevel=LEVELS[level.lower()])
    outputs: dict[str, Out | None] = {"standard output": sys.stdout, "log_file": file}
    format_line = json_line if json else text_line
    writers = {name: BackgroundLines(out, format_line) for name, out in outputs.items() if out is not None}
    observers: list[ILogObserver] = [*writers.values()]
    destinations: dict[str, LogDestination] = {name: writer.thread for name, writer in writers.items()}
    if syslog is not None:
        observers.append(syslog)
    globalLogBeginner.beginLoggingTo(
        [FilteringLogObserver(observer, [threshold]) for observer in observers], redirectStandardIO=False
    )

    def change(to: str) -> None:
        threshold.setLogLevelForNamespace("", LEVELS[to.lower()])

    return change, destinations
