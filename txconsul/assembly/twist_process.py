"""
The process of an agent under C{twist} or C{twistd}: its directory, its logs, its signals and its exit status.

C{twistd} can become a daemon, switch to another user, and change its working directory (C{--rundir}).
"""

from __future__ import annotations

import os
from contextlib import chdir, nullcontext
from pathlib import Path

from twisted.application.service import MultiService
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.lifecycle.loopback_mark import (
    is_meant_for_cluster,
    mark_if_new,
    remove_mark,
)
from txconsul.agent.logs.twist import TwistLogs
from txconsul.assembly.startup import (
    assemble,
    explain_error,
    log_failure,
    log_file,
    repeat_failed_entry,
    syslog,
)
from txconsul.assembly.twist_configuration import TwistConfiguration
from txconsul.configuration.secured import is_loopback
from txconsul.errors import TxconsulError
from txconsul.storage.disk_thread import DiskThread
from txconsul.system.process.own_process import handle_signals
from txconsul.system.process.twistd_support import check_own_code, give_to_user, process_status
from txconsul.system.reactor_types import global_reactor

_log = Logger("txconsul.agent")


class TwistProcess(MultiService):
    """
    The service that C{twist} or C{twistd} runs. It builds the agent as its child only when it starts, because by then
    C{twistd} has become a daemon and has switched to its user.

    @ivar _directory: the working directory in which the configuration was validated. C{twistd} changes to another one
        afterwards if it has C{--rundir}.
    @ivar _logs: opens and closes the destinations of the log: that of C{twist} or C{twistd}, a log file, and syslog.
    @ivar _marked_directory: the data directory, if it has the mark for loopback although RPC listens on the network.
    """

    def __init__(self, loaded: TwistConfiguration, logs: TwistLogs, *, is_under_twistd: bool = False) -> None:
        super().__init__()
        self._loaded = loaded
        self._reactor = global_reactor()
        self._logs = logs
        self._directory = os.getcwd()
        self._marked_directory: Path | None = None
        self._is_under_twistd = is_under_twistd

    def privilegedStartService(self) -> None:
        """
        Change the owner of a new data directory to the user that C{twistd} will switch to. The validation of the
        configuration has created that directory as root.
        """
        if data_dir := self._loaded.configuration.data_dir:
            give_to_user(os.path.join(self._directory, data_dir))

    def startService(self) -> None:
        """
        Make the agent, and start it.

        @raise SystemExit: under C{twist}, the agent cannot be made, for example because its data directory cannot be
            used. Under C{twistd}, such an error is logged, and the process then ends with status 1.
        """
        # If this process is a daemon, make the twistd command that has launched it wait until the ports are open.
        process_status(self._reactor).starting()
        # After --rundir, relative paths should still refer to the original directory. So make them absolute, and build
        # the agent in that directory. That is possible only if the user that twistd has switched to may enter it.
        has_moved = self._directory != os.getcwd() and os.access(self._directory, os.X_OK, effective_ids=True)
        try:
            check_own_code()
            if has_moved:
                self._loaded.resolve_paths(self._directory)
            with chdir(self._directory) if has_moved else nullcontext():
                self._choose_network()
                self._add_agent()
        except (TxconsulError, OSError) as error:
            if not self._is_under_twistd:
                raise SystemExit(f"txconsul: {explain_error(error)}") from None
            log_failure(Failure())
            self._fail(Failure())
        super().startService()

    def _choose_network(self) -> None:
        """Keep a new or marked server on loopback, unless it is meant for a cluster."""
        configuration = self._loaded.configuration
        if configuration.dev_mode or not configuration.server:
            return
        directory = Path(configuration.data_dir).absolute()
        if not mark_if_new(directory):
            return
        if not is_meant_for_cluster(configuration):
            self._loaded.stay_on_loopback()
        elif not is_loopback(configuration.rpc_bind.host):
            self._marked_directory = directory

    def _on_listening(self) -> None:
        """Report that the ports are open. Only now does the mark go, so that a refused start opens no later one."""
        # A twistd command that has launched a daemon can exit now.
        process_status(self._reactor).started()
        if (configuration := self._loaded.configuration).is_loopback_only:
            who = "No agent" if configuration.refuses_joins else "Only this machine"
            _log.info("{who} can join this server. To let others join, start it with --bind ADDRESS", who=who)
        elif self._marked_directory is not None:
            thread = DiskThread(self._reactor, "loopback mark")
            thread.run(remove_mark, self._marked_directory)
            thread.close()

    def _add_agent(self) -> None:
        """Set up the logs, build the agent as a child service, and install its signal handlers."""
        configuration, reactor = self._loaded.configuration, self._reactor
        file = log_file(configuration)  # None unless the setting `log_file` is set; SIGHUP reopens it
        logs = self._logs.add_destinations(file, syslog(configuration))
        reread = self._loaded.reread
        agent = assemble(configuration, reactor, self._fail, reread, listening=self._on_listening, logs=logs)
        agent.setServiceParent(self)
        # Replace twist's signal handlers once the reactor has installed them. Under those, the process would end by the
        # signal itself, and SIGHUP would kill it. The functions are for SIGHUP, a first stop signal, SIGUSR1 and a
        # second stop signal.
        reactor.callWhenRunning(
            handle_signals, reactor, lambda: agent.hang_up(file), agent.leave_at, agent.print_metrics, agent.hurry
        )

    def _fail(self, reason: Failure) -> None:
        """End the process with an error status because the agent has failed, and close the logs at the shutdown."""
        # If the cause is an entry of the Raft log that could not be applied, repeat that error as the last log line.
        self._reactor.addSystemEventTrigger("after", "shutdown", repeat_failed_entry, reason)
        # fail() ends the process without running its exit handlers, so the logs must be closed before that.
        self._reactor.addSystemEventTrigger("after", "shutdown", self._logs.close)
        process_status(self._reactor).fail(reason.getErrorMessage())
