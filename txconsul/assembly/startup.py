"""Makes an agent from its configuration, for C{txconsul agent}, C{twist txconsul} and C{make_agent}."""

from __future__ import annotations

import os
import socket
import typing
from collections.abc import Callable, Mapping, Sequence
from hashlib import sha512
from typing import TYPE_CHECKING, Any, cast
from uuid import UUID

from twisted.internet.error import CannotListenError
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.environment import Environment, this_process
from txconsul.agent.lifecycle.agent import Agent
from txconsul.agent.logs.file import LogFile
from txconsul.agent.logs.watch import LogDestination, LogWatch
from txconsul.agent.memory.full_collection import FullCollections, UnhandledErrors
from txconsul.agent.memory.garbage_collector import PeriodicFreezer
from txconsul.agent.memory.memory_release import MemoryRelease
from txconsul.agent.monitoring.long_turns import LongTurns
from txconsul.agent.pools.pools import check_keyrings
from txconsul.agent.protection.secured_raft_data import refuse_secured_raft_data
from txconsul.agent.server.last_seen import check_last_seen
from txconsul.agent.server.stores import Stores, on_disk, volatile
from txconsul.api.ui.own_files import own_files
from txconsul.assembly.features import FEATURES
from txconsul.assembly.start_remedies import add_remedy, agent_facts
from txconsul.configuration import AgentConfiguration
from txconsul.errors import EntryFailed, TxconsulError
from txconsul.interfaces import INetwork
from txconsul.language.file_contents import without_file_contents
from txconsul.net.direct import DirectNetwork
from txconsul.system.host import ID_FILES, machine_id
from txconsul.system.memory import map_large_blocks
from txconsul.system.owners import chown_command, explain_denial, other_owner
from txconsul.system.process.own_code import keep_own_code
from txconsul.system.process.own_process import stop_once
from txconsul.system.reactor_types import IReactor

if TYPE_CHECKING:
    from txconsul.agent.lifecycle.pending_agent import PendingAgent, Preparation
    from txconsul.agent.logs.syslog import Syslog

_log = Logger("txconsul.agent")


class Reread(typing.Protocol):
    """Reads the configuration again. It may raise L{TxconsulError}."""

    def __call__(self, received: Mapping[str, object] = ..., /) -> AgentConfiguration:
        """@param received: the settings from the servers, for C{auto_config}."""


def log_file(configuration: AgentConfiguration) -> LogFile | None:
    """Return the log file of C{log_file}, which is not open yet; None if that is not set."""
    log = configuration.log
    if not log.file:
        return None
    return LogFile(
        log.file, rotate_bytes=log.rotate_bytes, rotate_seconds=log.rotate_duration, archives=log.rotate_max_files
    )


def syslog(configuration: AgentConfiguration) -> Syslog | None:
    """Return the log observer for C{enable_syslog}, or None if that is not set. Warn if syslog does not run yet."""
    log = configuration.log
    if not log.syslog:
        return None
    from txconsul.agent.logs.syslog import SOCKETS, Syslog, known_facility

    observer = Syslog(known_facility(log.syslog_facility), json=log.json)
    if not observer.is_open:
        _log.warn("enable_syslog: syslog does not run yet: sockets={sockets}", sockets=", ".join(SOCKETS))
    return observer


def open_stores(configuration: AgentConfiguration, reactor: IReactor, new_id: Callable[[], str]) -> Stores:
    """
    Open the stores of the data directory, or create them in memory if there is no data directory.

    @param new_id: returns a random UUID.
    @raise TxconsulError: the data directory cannot be used.
    """

    def new_node_id() -> str:
        return (None if configuration.disable_host_node_id else host_node_id()) or new_id()

    kv_events = configuration.server and configuration.kv_events.enabled
    if not configuration.data_dir:
        return volatile(reactor, configuration.node_id or new_node_id(), kv_events=kv_events)
    if owner := other_owner(configuration.data_dir):
        _log.warn(
            "The agent runs as root, but its data directory belongs to {owner}, who cannot read the files that root"
            " writes. Before you start it as {owner} again, stop it and run: {repair}",
            owner=owner,
            repair=chown_command(owner, configuration.data_dir),
        )
    node_id, backend = configuration.node_id, None
    if configuration.is_secured:
        from txconsul.agent.secure.identity import admitted_node_id

        node_id = admitted_node_id(configuration) or node_id
    if configuration.server:
        from txconsul.agent.server.backends import configured_backend

        backend = configured_backend(configuration)
    return on_disk(configuration.data_dir, reactor, node_id, backend, new_id=new_node_id, kv_events=kv_events)


def agent_service(
    configuration: AgentConfiguration,
    stores: Stores,
    network: INetwork,
    environment: Environment,
    failed: Callable[[Failure], object],
    ended: Callable[[], object],
    made: Callable[[Agent], object],
    reread: Reread | None = None,
    change_log_level: Callable[[str], object] | None = None,
) -> Agent | PendingAgent:
    """
    Make the service that starts and stops an agent: the agent itself, or one that makes it later, if it is secured or
    has C{auto_config}. See L{Agent} for the parameters.

    @param made: called with the agent before its start.
    @param reread: reads the configuration again. It is required for a secured agent and for C{auto_config}.
    """

    def make(
        complete: AgentConfiguration,
        read: Callable[[], AgentConfiguration] | None,
        preparation: Preparation | None,
    ) -> Agent:
        received, secured = (None, None) if preparation is None else (preparation.received, preparation.secured)
        agent = Agent(
            complete,
            stores,
            network,
            environment,
            failed,
            read,
            change_log_level,
            ended,
            received,
            secured,
            features=FEATURES,
        )
        made(agent)
        return agent

    preparation: Preparation
    if configuration.is_secured:
        from txconsul.agent.secure.start import SecuredStart

        preparation = SecuredStart(configuration, stores, network, environment)
    elif configuration.auto_config.enabled:
        from txconsul.agent.lifecycle.auto_config_start import AutoConfigStart

        preparation = AutoConfigStart(configuration, stores, network, environment)
    else:
        return make(configuration, reread, None)
    from txconsul.agent.lifecycle.pending_agent import PendingAgent

    assert reread is not None
    return PendingAgent(preparation, stores, failed, reread, make)


def open_agent(
    configuration: AgentConfiguration,
    reactor: IReactor,
    network: INetwork,
    environment: Environment,
    failed: Callable[[Failure], object],
    ended: Callable[[], object],
    made: Callable[[Agent], object],
    reread: Reread | None = None,
    change_log_level: Callable[[str], object] | None = None,
) -> Agent | PendingAgent:
    """
    Open the stores, and make an agent with them. Its C{stopService} closes them. See L{agent_service}.

    @raise TxconsulError: the data directory cannot be used, or its state is too old.
    @raise OSError: the data directory cannot be read or written.
    """
    facts = agent_facts(configuration)

    def fail(reason: Failure) -> object:
        add_remedy(cast(BaseException, reason.value), facts)
        return failed(reason)

    stores = None
    try:
        check_last_seen(configuration, environment.now_utc(), facts)
        check_keyrings(configuration)
        refuse_secured_raft_data(configuration)
        stores = open_stores(configuration, reactor, environment.new_id)
        return agent_service(configuration, stores, network, environment, fail, ended, made, reread, change_log_level)
    except BaseException as error:
        add_remedy(error, facts)
        if stores is not None:
            stores.close()
        raise


def assemble(
    configuration: AgentConfiguration,
    reactor: Any,
    stop: Callable[[Failure], object],
    reread: Reread | None = None,
    change_log_level: Callable[[str], object] | None = None,
    early: Mapping[str, socket.socket] | None = None,
    listening: Callable[[], object] = lambda: None,
    logs: Mapping[str, LogDestination] | None = None,
) -> Agent | PendingAgent:
    """
    Make an agent that has this process for itself.

    @param stop: ends the process with a failure status; called at most once.
    @param reread: reads the configuration again, for a reload; it may raise L{TxconsulError}.
    @param change_log_level: changes the log level, for a reload.
    @param early: see L{open_early<txconsul.agent.listeners.early_http.open_early>}.
    @param listening: called when all ports are open.
    @param logs: the destinations of the log by their names. The agent reports one that fails or hangs.
    @raise TxconsulError: see L{open_agent}, like C{OSError}.
    """
    failures: list[Failure] = []

    def on_failure(reason: Failure) -> None:
        failures.append(reason)
        if len(failures) == 1:  # one cause often has several effects, and the process is already stopping
            log_failure(reason)
            stop(reason)

    def on_left() -> None:
        stop_once(reactor)

    def on_made(agent: Agent) -> None:
        freezer, release = PeriodicFreezer(), MemoryRelease()

        def on_work(cpu_seconds: float) -> None:
            freezer.on_work(cpu_seconds)
            release.on_work(cpu_seconds)

        LongTurns(reactor, agent.context.metrics, on_work).setServiceParent(agent)
        UnhandledErrors(reactor).setServiceParent(agent)
        if not configuration.server:  # a server's pause would delay the whole datacenter
            FullCollections(reactor).setServiceParent(agent)
        if logs:
            LogWatch(logs, reactor).setServiceParent(agent)
        agent.watch_installation()
        agent.listening.addCallback(lambda _: listening())

    if not configuration.server:  # the large tables of a server can reuse the free pages of its heap
        map_large_blocks()
    network = DirectNetwork(reactor, early=early)
    agent = open_agent(
        configuration, reactor, network, this_process(), on_failure, on_left, on_made, reread, change_log_level
    )
    _keep_own_files(configuration)
    return agent


def _keep_own_files(configuration: AgentConfiguration) -> None:
    """Copy the files that the agent would otherwise read at their first use, when an upgrade may have replaced them."""
    try:
        if configuration.ui.is_served and not configuration.ui.dir:
            own_files()
        keep_own_code()
    except OSError as error:
        _log.warn(
            "txconsul's files cannot be copied, so restart this agent right after an upgrade: error={error}",
            error=error,
        )


def log_failure(reason: Failure) -> None:
    """Log the error that ends an agent. Only an unexpected one gets a traceback."""
    if isinstance(reason.value, TxconsulError | OSError | CannotListenError):
        _log.error("The agent cannot continue: error={error}", error=explain_error(reason.value))
    else:
        _log.failure("The agent cannot continue", failure=reason)


def repeat_failed_entry(reason: Failure) -> None:
    """If a log entry has stopped the server, log that again. The caller makes this the last line of the process."""
    if reason.check(EntryFailed):
        log_failure(reason)


def explain_error(error: BaseException) -> str:
    """The text of an error that ends the agent, with a remedy if there is one."""
    if isinstance(error, PermissionError) and error.filename:
        return without_file_contents(explain_denial(error.filename))
    return without_file_contents(". ".join([str(error), *getattr(error, "__notes__", ())]))


def default_data_dir() -> str:
    """The data directory of C{twist txconsul} if none is configured."""
    return os.path.join(os.curdir, "txconsul-data")


def host_node_id(files: Sequence[str] = ID_FILES) -> str | None:
    """
    A node ID that is the same after each installation on this machine, and that Consul makes on Linux, too. It comes
    from L{machine_id}; None without that.
    """
    host_id = machine_id(files)
    return None if host_id is None else str(UUID(bytes=sha512(host_id.encode()).digest()[:16]))
