"""
C{twist txconsul}: the agent as a Twisted application.

The flags are those of the agent, with one dash or two. The defaults make C{--server --dc dc1} a working server: without
agents to join it elects itself, its data directory is C{./txconsul-data}, and it serves the web UI to this machine.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from contextlib import chdir, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from twisted.application.service import IService, MultiService
from twisted.logger import Logger
from twisted.python.failure import Failure
from twisted.python.usage import UsageError

from txconsul.errors import not_on_windows

if sys.platform == "win32":  # before the imports that would fail there
    raise SystemExit(not_on_windows("twist txconsul"))

from txconsul.agent.lifecycle.startup import (
    assemble,
    default_data_dir,
    explain_error,
    log_failure,
    log_file,
    repeat_failed_entry,
    syslog,
)
from txconsul.agent.lifecycle.startup_validation import load_and_validate
from txconsul.agent.logs.twist import TwistLogs
from txconsul.configuration import AgentConfiguration, load
from txconsul.configuration.flags import AGENT_FLAGS, AgentFlags, agent_flags
from txconsul.configuration.own_files import DATA_FILES
from txconsul.configuration.references import escape_references
from txconsul.configuration.tls import resolve_tls_paths
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import FlagError, HelpRequested, UnknownFlag, defaults_text
from txconsul.language.go.quote import quote
from txconsul.language.ip_addresses import parse_ip
from txconsul.net.interfaces import global_reactor
from txconsul.process.own_process import handle_signals, limit_exit, monotonic
from txconsul.process.twistd_support import give_to_user, process_status
from txconsul.system.signals import hold_signals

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
            self._flags = _with_data_dir(agent_flags(list(options or ())))
            self.reread = partial(_load, self._flags, reactor)
            configuration = self.reread()
        except HelpRequested:
            print(self.getUsage())
            raise SystemExit(0) from None
        except FlagError as error:
            self._refused = True
            if isinstance(error, UnknownFlag) and (option := getattr(self.parent, "synonyms", {}).get(error.name)):
                raise UsageError(f"--{option} is an option of Twisted: put it before 'txconsul'") from None
            raise UsageError(str(error)) from None
        except TxconsulError as error:
            raise SystemExit(f"txconsul: {error}") from None
        self.configuration = configuration

    def resolve_paths(self, directory: str) -> None:
        """
        Make the paths of configuration files, TLS files and the data directory absolute, because C{twistd} has changed
        the working directory for C{--rundir}.

        If an earlier release has already written data below the new working directory, the data directory is left as it
        is, with a warning.

        @param directory: the original working directory, to which the paths are relative.
        """
        flags, configuration = (
            replace(self._flags, directory=directory),
            resolve_tls_paths(self.configuration, directory),
        )
        files = tuple(os.path.join(directory, path) for path in configuration.files)
        self.configuration = configuration = msgspec.structs.replace(configuration, files=files)
        flags = replace(flags, config_files=tuple(os.path.join(directory, path) for path in flags.config_files))
        data_dir, other = Path(directory, configuration.data_dir), Path(configuration.data_dir).resolve()
        if configuration.data_dir and data_dir.resolve() != other:
            if _has_agent_files(other):  # earlier releases wrote some files there, which are needed
                text = "Because of --rundir, some files are in {other}. Stop the agent, and move them to {data_dir}"
                _log.warn(text, other=other, data_dir=data_dir)
            else:
                value = escape_references(str(data_dir)) if flags.config_expand else str(data_dir)
                flags = replace(flags, hcl=(*flags.hcl, f"data_dir = {quote(value)}"))
                raw = {**configuration.raw, "data_dir": str(data_dir)}
                self.configuration = msgspec.structs.replace(configuration, data_dir=str(data_dir), raw=raw)
        self.reread = partial(_load, flags, global_reactor())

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


def _has_agent_files(directory: Path) -> bool:
    """Return whether a directory has files of an agent, not only empty folders and the files of others."""
    patterns = (*DATA_FILES, "checks/*", "secure/*", "serf/*", "services/*")
    return any(os.path.isfile(path) for pattern in patterns for path in directory.glob(pattern))


def _load(flags: AgentFlags, reactor: Any, received: Mapping[str, object] = {}) -> AgentConfiguration:
    """
    Load and validate the configuration, and add the two defaults of C{twist} that depend on other settings: a lone
    server elects itself, and the web UI is served if HTTP listens only on loopback addresses.
    """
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
    """
    Return the configuration with C{bootstrap} set if it is that of a voting server without agents to join, so that the
    server elects itself. A server of a secured cluster makes that decision itself.
    """
    joins_others = configuration.bootstrap_expect or configuration.retry_join or configuration.retry_join_wan
    if joins_others or configuration.is_secured or configuration.read_replica or not configuration.server:
        return configuration
    return msgspec.structs.replace(configuration, bootstrap=True)


class _AgentProcess(MultiService):
    """Makes the agent at its start, when C{twistd} has become a daemon and has switched to its user."""

    def __init__(self, options: Options, logs: TwistLogs) -> None:
        super().__init__()
        self._options = options
        self._reactor = global_reactor()
        self._logs = logs
        #: Where the configuration was validated. C{twistd} leaves it for that of C{--rundir}.
        self._directory = os.getcwd()
        self.is_under_twistd = options.parent is not None and "nodaemon" in options.parent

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
            if has_moved:
                self._options.resolve_paths(self._directory)
            with chdir(self._directory) if has_moved else nullcontext():
                self._add_agent()
        except (TxconsulError, OSError) as error:
            if not self.is_under_twistd:
                raise SystemExit(f"txconsul: {explain_error(error)}") from None
            log_failure(Failure())
            self._fail(Failure())
        super().startService()

    def _add_agent(self) -> None:
        """Set up the logs, build the agent as a child service, and install its signal handlers."""
        configuration, reactor = self._options.configuration, self._reactor
        file = log_file(configuration)
        logs = self._logs.add_destinations(file, syslog(configuration))
        started = process_status(reactor).started
        agent = assemble(configuration, reactor, self._fail, self._options.reread, listening=started, logs=logs)
        agent.setServiceParent(self)
        # twist's own handlers would end the process by the signal itself, and SIGHUP would kill it.
        reactor.callWhenRunning(
            handle_signals, reactor, lambda: agent.hang_up(file), agent.leave_at, agent.print_metrics
        )

    def _fail(self, reason: Failure) -> None:
        """End the process with an error status because the agent has failed, and close the logs at the shutdown."""
        self._reactor.addSystemEventTrigger("after", "shutdown", repeat_failed_entry, reason)
        # The process will end without its exit handlers.
        self._reactor.addSystemEventTrigger("after", "shutdown", self._logs.close)
        process_status(self._reactor).fail(reason.getErrorMessage())


def makeService(options: Options) -> IService:
    """
    Return the service that C{twist} or C{twistd} runs. The agent itself is built only when this service starts.

    @raise SystemExit: the log file of C{twistd} cannot be used.
    """
    reactor = global_reactor()
    monotonic(reactor)
    limit_exit(reactor)
    logs = TwistLogs(options.configuration.log)
    service = _AgentProcess(options, logs)
    if not service.is_under_twistd:
        logs.configure_twist(options.parent)
        return service
    try:
        parent = logs.twistd_parent(options.parent)
    except OSError as error:
        raise SystemExit(f"txconsul: {error}") from None
    service.setServiceParent(parent)
    return parent
