"""
The script check: runs a program. Exit code 0 is passing, 1 is warning, any other is critical.

Source: Consul's documentation of script checks.
"""

from __future__ import annotations

from collections.abc import Sequence

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime
from zope.interface import implementer

from txconsul.agent.checks.output_limits import OutputTail
from txconsul.agent.checks.programs import Start
from txconsul.interfaces import ICheck
from txconsul.language.duration import SECOND, format_duration
from txconsul.records.health import CRITICAL, PASSING, WARNING, CheckResult
from txconsul.system.process.child_processes import CannotStartProgram
from txconsul.system.scheduling.timers import cancel


def status_of_exit(code: int | None) -> str:
    """The status for an exit code; None for a program ended by a signal."""
    return {0: PASSING, 1: WARNING}.get(-1 if code is None else code, CRITICAL)


@implementer(ICheck)
class ScriptCheck:
    """
    Runs a program.

    @param start: starts programs; see L{txconsul.agent.checks.programs.program_starter}.
    @param arguments: the program and its arguments.
    @param timeout: seconds until the program and its child processes are killed.
    @param output_size_max: maximum size of the output, in bytes.
    """

    def __init__(
        self, start: Start, clock: IReactorTime, arguments: Sequence[str], timeout: float, output_size_max: int
    ) -> None:
        self._start = start
        self._clock = clock
        self._arguments = arguments
        self._timeout = timeout
        self._output_size_max = output_size_max

    def run(self) -> Deferred[CheckResult]:
        """Run the program. The result waits for the program's end, so two programs never run at the same time."""
        output = OutputTail(self._output_size_max)
        try:
            program = self._start(self._arguments, output)
        except CannotStartProgram as error:
            return succeed(CheckResult(status=CRITICAL, output=str(error), certain=True))
        timed_out = False

        def expire() -> None:
            nonlocal timed_out
            timed_out = True
            program.kill()

        def ended(code: int | None) -> CheckResult:
            cancel(timeout_call)
            if not timed_out:
                return CheckResult(status=status_of_exit(code), output=output.text_with_note())
            tail = output.text_with_note()
            text = f"Timed out ({format_duration(int(self._timeout * SECOND))}) running check"
            return CheckResult(status=CRITICAL, output=f"{text}\n\n{tail}" if tail else text, certain=True)

        timeout_call = self._clock.callLater(self._timeout, expire)
        result: Deferred[CheckResult] = Deferred()
        # A cancelled Deferred has fired already.
        program.ended.addCallback(ended).addCallback(lambda value: None if result.called else result.callback(value))
        return result

    def stop(self) -> None:
        """
        See L{ICheck}. A running program may go on until its timeout, so that it can remove its locks and files.

        Its result is ignored. The program of a new check with the same ID waits for it, and it is killed after the
        shorter of the two checks' timeouts.
        """
