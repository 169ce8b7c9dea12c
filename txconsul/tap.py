"""
C{twist txconsul}: the agent as a Twisted application.

The flags are those of the agent, with one dash or two. The defaults make C{--server --dc dc1} a working server: without
agents to join it elects itself, and its data directory is C{./txconsul-data}.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from io import StringIO
from itertools import takewhile
from typing import Any, TextIO

import msgspec
from twisted.application.service import IService, MultiService
from twisted.logger import ILogObserver, LogEvent, globalLogPublisher
from twisted.python.usage import UsageError

from txconsul.errors import not_on_windows

if sys.platform == "win32":  # before the imports that would fail there
    raise SystemExit(not_on_windows("twist txconsul"))

from txconsul.agent.lifecycle.startup import assemble, default_data_dir, explain_error, log_file, syslog
from txconsul.agent.lifecycle.startup_validation import load_and_validate
from txconsul.agent.logs.formatting import LEVELS, BackgroundLines, filter_by_level, json_line, text_line
from txconsul.agent.logs.thread import Out
from txconsul.configuration import AgentConfiguration
from txconsul.configuration.flags import AGENT_FLAGS, AgentFlags, agent_flags
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import FlagError, HelpRequested, defaults_text
from txconsul.net.interfaces import global_reactor
from txconsul.process import handle_signals, monotonic, stop_failed

#: The option of C{twist} that makes the observer for its log file.
_LOG_FACTORY = "fileLogObserverFactory"


class Options(dict[str, object]):
    """
    The agent's flags in the form that C{twist} expects. L{usage.Options} does not support flags with one dash.

    @ivar configuration: the configuration for the parsed flags.
    @ivar reread: reads the configuration files again, for a reload.
    """

    #: C{twist} requires these of every plugin's options.
    parent: Any = None
    subOptions: object = None
    subCommand: str | None = None
    #: Whether a flag was invalid.
    _refused = False

    def parseOptions(self, options: list[str] | None = None) -> None:
        """
        Parse the flags, and read the configuration files.

        @raise UsageError: a flag is invalid; C{twist} ends with status 64.
        @raise SystemExit: the configuration is invalid; C{twist} ends with status 1.
        """
        reactor = global_reactor()
        try:
            flags = agent_flags(list(options or ()))
            flags = _with_data_dir(flags)
            configuration = load_and_validate(flags, reactor)
        except HelpRequested:
            print(self.getUsage())
            raise SystemExit(0) from None
        except FlagError as error:
            self._refused = True
            raise UsageError(str(error)) from None
        except TxconsulError as error:
            raise SystemExit(f"txconsul: {error}") from None
        self.configuration = _with_bootstrap(configuration)
        self.reread = lambda received={}: _with_bootstrap(load_and_validate(flags, reactor, received))

    def getUsage(self, width: int | None = None) -> str:
        """
        The list of flags. After an error it is only a hint, because C{twist} prints it below the error, which would
        scroll away.
        """
        if self._refused:
            return "\nRun 'twist txconsul --help' for the list of options.\n"
        return f"{self.getSynopsis()}\n\n{defaults_text(AGENT_FLAGS, 'Options, with one dash or two:')}"

    def getSynopsis(self) -> str:
        """The usage in one line."""
        return "Usage: twist [twist options] txconsul [options]"

    def __str__(self) -> str:
        return self.getUsage()


def _with_data_dir(flags: AgentFlags) -> AgentFlags:
    """Add the default data directory, unless the flags or files may set one."""
    if flags.dev or flags.config_files or "data_dir" in flags.values:
        return flags
    return replace(flags, values={**flags.values, "data_dir": default_data_dir()})


def _with_bootstrap(configuration: AgentConfiguration) -> AgentConfiguration:
    """Set C{bootstrap} for a server without agents to join, so that it elects itself. A secured one decides that."""
    joins_others = configuration.bootstrap_expect or configuration.retry_join or configuration.retry_join_wan
    if joins_others or configuration.is_secured:
        return configuration
    return msgspec.structs.replace(configuration, bootstrap=True)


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


def makeService(options: Options) -> IService:
    """
    Make the agent for these options.

    @raise SystemExit: the data directory or the log file cannot be used.
    """
    reactor = global_reactor()
    monotonic(reactor)
    logs: list[BackgroundLines] = []

    def open_log(out: Out, line: Callable[[LogEvent], str]) -> BackgroundLines:
        logs.append(BackgroundLines(out, line))
        return logs[-1]

    def close_logs() -> None:
        for log in logs:
            log.close()

    def fail() -> None:
        # The process will end without its exit handlers.
        reactor.addSystemEventTrigger("after", "shutdown", close_logs)
        stop_failed(reactor)

    configuration = options.configuration
    own_line = json_line if configuration.log.json else text_line
    if options.parent is not None and _LOG_FACTORY in options.parent:  # twist starts to log after this function
        twist_line = _formatter(options.parent[_LOG_FACTORY]) if _twist_has("--log-format") else own_line
        options.parent[_LOG_FACTORY] = partial(open_log, line=twist_line)
        if not _twist_has("--log-level"):
            options.parent["logLevel"] = LEVELS[configuration.log.level.lower()]

    parent = MultiService()
    try:
        file = log_file(configuration)
        if file is not None:  # in addition to the log of twist's own options
            lines = open_log(file, own_line)
            globalLogPublisher.addObserver(filter_by_level(lines, configuration.log.level))
        to_syslog = syslog(configuration)
        if to_syslog is not None:
            globalLogPublisher.addObserver(filter_by_level(to_syslog, configuration.log.level))
        agent = assemble(configuration, reactor, fail, options.reread)
        agent.setServiceParent(parent)
    except (TxconsulError, OSError) as error:
        raise SystemExit(f"txconsul: {explain_error(error)}") from None
    # twist's own handlers would end the process by the signal itself, and SIGHUP would kill it.
    reactor.callWhenRunning(handle_signals, reactor, lambda: agent.hang_up(file), agent.leave_at)
    return parent
