"""
C{twist txconsul}: the agent as a Twisted application.

The flags are those of the agent, with one dash or two. The defaults make C{--server --dc dc1} a working server: without
agents to join it elects itself, its data directory is C{./txconsul-data}, and it serves the web UI to this machine.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Mapping
from contextlib import chdir, nullcontext
from dataclasses import replace
from functools import partial
from io import StringIO
from itertools import takewhile
from typing import Any, TextIO

import msgspec
from twisted.application.service import IService, MultiService
from twisted.logger import ILogObserver, LegacyLogObserverWrapper, LogEvent, Logger, globalLogPublisher
from twisted.python.failure import Failure
from twisted.python.logfile import LogFile
from twisted.python.usage import UsageError

from txconsul.errors import not_on_windows

if sys.platform == "win32":  # before the imports that would fail there
    raise SystemExit(not_on_windows("twist txconsul"))

from txconsul.agent.lifecycle.startup import assemble, default_data_dir, explain_error, log_failure, log_file, syslog
from txconsul.agent.lifecycle.startup_validation import load_and_validate
from txconsul.agent.logs.formatting import LEVELS, BackgroundLines, filter_by_level, json_line, text_line
from txconsul.agent.logs.thread import Out
from txconsul.agent.logs.watch import LogDestination
from txconsul.configuration import AgentConfiguration, load
from txconsul.configuration.flags import AGENT_FLAGS, AgentFlags, agent_flags
from txconsul.configuration.sections.agent import LogSection
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import FlagError, HelpRequested, defaults_text
from txconsul.language.ip_addresses import parse_ip
from txconsul.net.interfaces import global_reactor
from txconsul.process import handle_signals, limit_exit, monotonic
from txconsul.runner import give_to_user, process_status
from txconsul.system.signals import hold_signals

#: The option of C{twist} that makes the observer for its log file.
_LOG_FACTORY = "fileLogObserverFactory"
#: The start of the help. L{_MAIN_FLAGS} follow, and then all others.
_EXAMPLES = """\
Run a single server, with its web UI at http://localhost:8500/ui/:
  twist txconsul --server --dc dc1

Run one of three servers:
  twist txconsul --server --bootstrap-expect 3 --retry-join 10.0.0.1 --bind 10.0.0.2

Run a client agent with the services that are defined in a directory:
  twist txconsul --retry-join 10.0.0.1 --config-dir /etc/txconsul.d --data-dir /var/lib/txconsul
"""
_MAIN_FLAGS = (
    *("server", "dc", "bootstrap-expect", "retry-join", "bind"),
    *("client", "data-dir", "config-dir", "log-level", "dev"),
)

_log = Logger("txconsul.agent")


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
        hold_signals()
        reactor = global_reactor()
        try:
            self.reread = partial(_load, _with_data_dir(agent_flags(list(options or ()))), reactor)
            configuration = self.reread()
        except HelpRequested:
            print(self.getUsage())
            raise SystemExit(0) from None
        except FlagError as error:
            self._refused = True
            raise UsageError(str(error)) from None
        except TxconsulError as error:
            raise SystemExit(f"txconsul: {error}") from None
        self.configuration = configuration

    def getUsage(self, width: int | None = None) -> str:
        """
        Return examples and the list of flags. After an error it is only a hint, because C{twist} prints it below the
        error, which would scroll away.
        """
        if self._refused:
            return "\nRun 'twist txconsul --help' for the list of options.\n"
        flags = {flag.name: flag for flag in AGENT_FLAGS}
        main = "".join([defaults_text([flags.pop(name)], "") for name in _MAIN_FLAGS])
        others = defaults_text(flags.values(), "Other options:")
        return f"{self.getSynopsis()}\n\n{_EXAMPLES}\nThe main options, with one dash or two:\n{main}\n{others}"

    def getSynopsis(self) -> str:
        """The usage in one line."""
        return "Usage: twist [twist options] txconsul [options]"

    def __str__(self) -> str:
        return self.getUsage()


def _load(flags: AgentFlags, reactor: Any, received: Mapping[str, object] = {}) -> AgentConfiguration:
    """Load the configuration, with the defaults that depend on other settings."""
    configuration = _with_bootstrap(load_and_validate(flags, reactor, received))
    if configuration.ui.is_served or not _is_only_local(configuration):
        return configuration
    # The default has the setting's deprecated name, so that false under either name overrides it.
    ui = load(flags, defaults={"ui": True}, received=received).ui
    return msgspec.structs.replace(configuration, ui=ui)


def _is_only_local(configuration: AgentConfiguration) -> bool:
    """Return whether HTTP and HTTPS listen only on loopback addresses, and no load balancer is in front of them."""
    return all(
        (ip := parse_ip(address.host)) is not None and ip.is_loopback and not address.is_proxied
        for address in (*configuration.http_addresses, *configuration.https_addresses)
    )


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
        self._file = LogFile.fromFullPath(path)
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


def _under_twistd(twistd: Mapping[str, Any], log: LogSection, open_log: Callable[[Out], ILogObserver]) -> MultiService:
    """Return a parent for the agent that logs to where C{twistd}'s options say, with the agent's level and format."""
    path = twistd["logfile"] or ("-" if twistd["nodaemon"] else "twistd.log")
    if twistd["logger"]:
        if log.json or log.level.lower() != "info":
            _log.warn("-log-level and -log-json have no effect on the observer of twistd's option --logger")
        return MultiService()
    if twistd["syslog"]:
        from twisted.python.syslog import SyslogObserver

        if log.json:
            _log.warn("-log-json has no effect with twistd's option --syslog")
        emit: Any = SyslogObserver(twistd["prefix"]).emit
        observer: ILogObserver = LegacyLogObserverWrapper(emit)
    elif path == "-" and not twistd["nodaemon"]:
        return MultiService()  # twistd refuses this
    else:
        observer = open_log(sys.stdout if path == "-" else _RotatedFile(path))
    return _TwistdService(filter_by_level(observer, log.level))


class _Lines(BackgroundLines):
    """Leaves out Twisted's message about its plugin cache. The cache is optional, and often only root may write it."""

    def __call__(self, event: LogEvent) -> None:
        if not str(event.get("format")).startswith("Unable to write to plugin cache"):
            super().__call__(event)


class _AgentProcess(MultiService):
    """Makes the agent at its start, when C{twistd} has become a daemon and has switched to its user."""

    def __init__(self, options: Options) -> None:
        super().__init__()
        self._options = options
        self._reactor = global_reactor()
        self._logs: list[BackgroundLines] = []
        #: Where the configuration was validated. C{twistd} leaves it for that of C{--rundir}.
        self._directory = os.getcwd()
        self.is_under_twistd = options.parent is not None and "nodaemon" in options.parent

    def open_log(self, out: Out, line: Callable[[LogEvent], str] | None = None) -> BackgroundLines:
        """Return an observer that writes to C{out}, by default in the agent's format."""
        own_line = json_line if self._options.configuration.log.json else text_line
        self._logs.append(_Lines(out, line or own_line))
        return self._logs[-1]

    def privilegedStartService(self) -> None:
        if data_dir := self._options.configuration.data_dir:
            give_to_user(os.path.join(self._directory, data_dir))

    def startService(self) -> None:
        """
        Make the agent, and start it.

        @raise SystemExit: under C{twist}, the data directory cannot be used.
        """
        process_status(self._reactor).starting()
        has_moved = self._directory != os.getcwd() and os.access(self._directory, os.X_OK, effective_ids=True)
        try:
            with chdir(self._directory) if has_moved else nullcontext():
                self._add_agent()
        except (TxconsulError, OSError) as error:
            if not self.is_under_twistd:
                raise SystemExit(f"txconsul: {explain_error(error)}") from None
            log_failure(Failure())
            self._fail(Failure())
        super().startService()

    def _add_agent(self) -> None:
        configuration, reactor = self._options.configuration, self._reactor
        logs: dict[str, LogDestination] = {"the log of twist": self._logs[0].thread} if self._logs else {}
        file = log_file(configuration)
        if file is not None:  # in addition to the log of twist's own options
            to_file = self.open_log(file)
            globalLogPublisher.addObserver(filter_by_level(to_file, configuration.log.level))
            logs["log_file"] = to_file.thread
        to_syslog = syslog(configuration)
        if to_syslog is not None:
            globalLogPublisher.addObserver(filter_by_level(to_syslog, configuration.log.level))
            logs["syslog"] = to_syslog
        started = process_status(reactor).started
        agent = assemble(configuration, reactor, self._fail, self._options.reread, listening=started, logs=logs)
        agent.setServiceParent(self)
        # twist's own handlers would end the process by the signal itself, and SIGHUP would kill it.
        reactor.callWhenRunning(
            handle_signals, reactor, lambda: agent.hang_up(file), agent.leave_at, agent.print_metrics
        )

    def _fail(self, reason: Failure) -> None:
        # The process will end without its exit handlers.
        self._reactor.addSystemEventTrigger("after", "shutdown", self._close_logs)
        process_status(self._reactor).fail(reason.getErrorMessage())

    def _close_logs(self) -> None:
        for log in self._logs:
            log.close()


def makeService(options: Options) -> IService:
    """
    Make the service for these options.

    @raise SystemExit: the log file of C{twistd} cannot be used.
    """
    reactor = global_reactor()
    monotonic(reactor)
    limit_exit(reactor)
    service, log = _AgentProcess(options), options.configuration.log
    if options.parent is not None and _LOG_FACTORY in options.parent:  # twist starts to log after this function
        line = _formatter(options.parent[_LOG_FACTORY]) if _twist_has("--log-format") else None
        options.parent[_LOG_FACTORY] = partial(service.open_log, line=line)
        if not _twist_has("--log-level"):
            options.parent["logLevel"] = LEVELS[log.level.lower()]
    if not service.is_under_twistd:
        return service
    try:
        parent = _under_twistd(options.parent, log, service.open_log)
    except OSError as error:
        raise SystemExit(f"txconsul: {error}") from None
    service.setServiceParent(parent)
    return parent
