"""The log under C{twist} and C{twistd}. Their options say where it goes, and the agent's settings what it contains."""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable, Mapping
from functools import partial
from io import StringIO
from itertools import takewhile
from typing import Any, TextIO

from twisted.application.service import MultiService
from twisted.logger import ILogObserver, LegacyLogObserverWrapper, LogEvent, Logger, globalLogPublisher
from twisted.python import logfile

from txconsul.agent.logs.formatting import LEVELS, BackgroundLines, filter_by_level, json_line, text_line
from txconsul.agent.logs.syslog import Syslog
from txconsul.agent.logs.thread import Out
from txconsul.agent.logs.watch import LogDestination
from txconsul.configuration.sections.agent import LogSection

#: The option of C{twist} that makes the observer for its log file.
_LOG_FACTORY = "fileLogObserverFactory"

_log = Logger("txconsul.agent")


class TwistLogs:
    """Opens and closes the logs of an agent that C{twist} or C{twistd} runs."""

    def __init__(self, settings: LogSection) -> None:
        self._settings = settings
        self._opened: list[BackgroundLines] = []

    def configure_twist(self, twist: dict[str, Any] | None) -> None:
        """Set the agent's level and format in C{twist}'s options before it logs, unless the user has given others."""
        if twist is not None and _LOG_FACTORY in twist:
            line = _formatter(twist[_LOG_FACTORY]) if _twist_has("--log-format") else None
            twist[_LOG_FACTORY] = partial(self._open, line=line)
            if not _twist_has("--log-level"):
                twist["logLevel"] = LEVELS[self._settings.level.lower()]

    def twistd_parent(self, twistd: Mapping[str, Any]) -> MultiService:
        """Return a parent for the agent that logs where C{twistd}'s options say, with the agent's level and format."""
        path = twistd["logfile"] or ("-" if twistd["nodaemon"] else "twistd.log")
        if twistd["logger"]:
            if self._settings.json or self._settings.level.lower() != "info":
                _log.warn("-log-level and -log-json have no effect on the observer of twistd's option --logger")
            return MultiService()
        if twistd["syslog"]:
            from twisted.python.syslog import SyslogObserver

            if self._settings.json:
                _log.warn("-log-json has no effect with twistd's option --syslog")
            emit: Any = SyslogObserver(twistd["prefix"]).emit
            observer: ILogObserver = LegacyLogObserverWrapper(emit)
        elif path == "-" and not twistd["nodaemon"]:
            return MultiService()  # twistd refuses this
        else:
            observer = self._open(sys.stdout if path == "-" else _RotatedFile(path))
        return _TwistdService(filter_by_level(observer, self._settings.level))

    def add_destinations(self, file: Out | None, syslog: Syslog | None) -> dict[str, LogDestination]:
        """Also log to the agent's own C{log_file} and to syslog. Return all destinations by their names."""
        logs: dict[str, LogDestination] = {"the log of twist": self._opened[0].thread} if self._opened else {}
        if file is not None:
            to_file = self._open(file)
            globalLogPublisher.addObserver(filter_by_level(to_file, self._settings.level))
            logs["log_file"] = to_file.thread
        if syslog is not None:
            globalLogPublisher.addObserver(filter_by_level(syslog, self._settings.level))
            logs["syslog"] = syslog
        return logs

    def close(self) -> None:
        """Write the lines that still wait."""
        for log in self._opened:
            log.close()

    def _open(self, out: Out, line: Callable[[LogEvent], str] | None = None) -> BackgroundLines:
        """Return an observer that writes to C{out}, by default in the agent's format."""
        own_line = json_line if self._settings.json else text_line
        self._opened.append(_Lines(out, line or own_line))
        return self._opened[-1]


def _twist_has(option: str) -> bool:
    """
    Whether the user gave this option to C{twist} itself, perhaps abbreviated. The parsed options do not tell, since
    they have defaults.
    """
    words = takewhile(lambda word: word != "txconsul", sys.argv[1:])
    return any(len(name := word.partition("=")[0]) > 2 and option.startswith(name) for word in words)


def _formatter(factory: Callable[[TextIO], ILogObserver]) -> Callable[[LogEvent], str]:
    """Return a function that formats an event as the observers of C{factory} write it."""

    def format_line(event: LogEvent) -> str:
        line = StringIO()
        factory(line)(event)
        return line.getvalue()

    return format_line


class _TwistdService(MultiService):
    """Gives the application of C{twistd} an observer, which C{twistd} then uses in the place of its own."""

    def __init__(self, observer: ILogObserver) -> None:
        super().__init__()
        self._observer = observer

    def setServiceParent(self, parent: Any) -> None:
        super().setServiceParent(parent)
        parent.setComponent(ILogObserver, self._observer)


class _RotatedFile:
    """The log file of C{twistd}. After SIGUSR1, the thread that writes rotates it before the next line."""

    def __init__(self, path: str) -> None:
        self._file = logfile.LogFile.fromFullPath(path)
        self._is_due = False
        signal.signal(signal.SIGUSR1, self._on_signal)

    def _on_signal(self, number: int, frame: object) -> None:
        self._is_due = True

    def write(self, text: str, /) -> None:
        if self._is_due:
            self._is_due = False
            self._file.rotate()
        self._file.write(text)

    def flush(self) -> None:
        self._file.flush()


class _Lines(BackgroundLines):
    """Leaves out Twisted's message about its plugin cache. The cache is optional, and often only root may write it."""

    def __call__(self, event: LogEvent) -> None:
        if not str(event.get("format")).startswith("Unable to write to plugin cache"):
            super().__call__(event)
