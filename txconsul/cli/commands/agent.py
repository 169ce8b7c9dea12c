"""
C{txconsul agent}: run an agent in this process.

Source: Consul's "Agent CLI reference".
"""

from __future__ import annotations

from functools import partial

from txconsul.cli.arguments import Arguments
from txconsul.cli.command_call import Call, command
from txconsul.configuration.flags import AGENT_FLAGS, agent_flags
from txconsul.errors import TxconsulError


@command(*AGENT_FLAGS, arguments=Arguments(0, too_many="==> Unexpected extra arguments: [{words}]"))
def run(call: Call) -> int:
    """
    Usage: txconsul agent [options]

      Runs an agent until an interrupt or a termination signal. A server keeps its
      state in its data directory.

          $ txconsul agent -server -bootstrap-expect=1 -data-dir=/var/lib/txconsul
    """
    from txconsul.system.signals import hold_signals

    hold_signals()

    from txconsul.agent.listeners.early_http import open_early
    from txconsul.configuration import load

    try:
        flags = agent_flags(call.arguments)
        configuration = load(flags, for_start=True)
        # Before the other imports, which take a while. Other transports are validated first, and open their own ports.
        early_listeners = open_early(configuration) if configuration.transports.are_default else {}

        from txconsul.system.memory import collecting_new_garbage
        from txconsul.system.process.own_process import handle_signals, limit_exit, monotonic, stop_once
        from txconsul.system.reactors import install_agent_reactor

        with collecting_new_garbage():  # the modules below reuse that memory
            install_agent_reactor()

        from twisted.internet import reactor
        from twisted.python.failure import Failure

        from txconsul.assembly.startup import assemble, explain_error, log_file, repeat_failed_entry, syslog
        from txconsul.assembly.startup_validation import load_and_validate, validate_configuration

        configuration = validate_configuration(configuration, reactor)
    except TxconsulError as error:
        call.print_error(f"==> {error}")
        return 1

    from txconsul.agent.logs.formatting import start_logging

    monotonic(reactor)
    file, to_syslog = log_file(configuration), syslog(configuration)
    change_log_level, logs = start_logging(configuration.log.level, configuration.log.json, file, to_syslog)
    if to_syslog is not None:
        logs["syslog"] = to_syslog
    failures: list[Failure] = []

    def stop_failed(reason: Failure) -> None:
        failures.append(reason)
        stop_once(reactor)

    try:
        reread = partial(load_and_validate, flags, reactor)
        agent = assemble(configuration, reactor, stop_failed, reread, change_log_level, early_listeners, logs=logs)
    except (TxconsulError, OSError) as error:
        call.print_error(f"==> {explain_error(error)}")
        return 1
    reactor.callWhenRunning(agent.startService)  # type: ignore[attr-defined]
    handlers = (lambda: agent.hang_up(file), agent.leave_at, agent.print_metrics, agent.hurry)
    reactor.callWhenRunning(handle_signals, reactor, *handlers)  # type: ignore[attr-defined]
    limit_exit(reactor)  # type: ignore[arg-type]
    reactor.addSystemEventTrigger("before", "shutdown", agent.stopService)  # type: ignore[attr-defined]
    reactor.run()  # type: ignore[attr-defined]
    if failures:
        repeat_failed_entry(failures[0])
    return 1 if failures else 0
