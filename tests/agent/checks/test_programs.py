"""Script checks: their results, with a simulated clock, and the programs themselves, which really run."""

import errno
import os
import shlex
import tempfile
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone
from twisted.internet.task import Clock, deferLater
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.agent.local_agent import LocalAgent, NoPrograms
from txconsul.agent.checks import programs
from txconsul.agent.checks.output_limits import OutputTail
from txconsul.agent.checks.programs import Program, program_starter
from txconsul.agent.checks.script import ScriptCheck
from txconsul.language.duration import SECOND
from txconsul.records.catalog.services import CheckType
from txconsul.records.health import CRITICAL, PASSING, WARNING, CheckResult, HealthCheck
from txconsul.system.process.child_processes import CannotStartProgram


class ScriptTests(SynchronousTestCase):
    """The results of scripts."""

    def setUp(self) -> None:
        """A program controlled by the test."""
        self.clock, self.programs = Clock(), NoPrograms()
        self.check = self.make("prog", "-x")

    def make(self, *arguments: str) -> ScriptCheck:
        """A check."""
        return ScriptCheck(self.programs.start, self.clock, arguments, 5.0, 8)

    def test_codes(self) -> None:
        """0 is passing, 1 is warning; any other, and the end by a signal, critical."""
        for code, expected in ((0, PASSING), (1, WARNING), (2, CRITICAL), (255, CRITICAL), (None, CRITICAL)):
            found = self.check.run()
            program = self.programs.started[-1]
            program.output.add(b"said\n")
            program.ended.callback(code)
            self.assertEqual(self.successResultOf(found), CheckResult(status=expected, output="said\n"))
        self.assertEqual(self.programs.started[0].arguments, ("prog", "-x"))
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_longOutput(self) -> None:
        """Of a long output, the end is stored, with a remark."""
        found = self.check.run()
        program = self.programs.started[-1]
        for piece in (b"0123", b"456789", b"abc"):
            program.output.add(piece)
        program.ended.callback(0)
        self.assertEqual(self.successResultOf(found).output, "Captured 8 of 13 bytes\n...\n56789abc")

    def test_timeout(self) -> None:
        """A program that takes too long is killed. The result is certain, and has the output so far."""
        found = self.check.run()
        self.programs.started[-1].output.add(b"begun")
        self.clock.advance(4.9)
        self.assertNoResult(found)
        self.clock.advance(0.1)
        self.assertTrue(self.programs.started[-1].killed)
        output = "Timed out (5s) running check\n\nbegun"
        self.assertEqual(self.successResultOf(found), CheckResult(status=CRITICAL, output=output, certain=True))

    def test_cannotStart(self) -> None:
        """A script check whose program does not exist is critical, and the result is marked as certain."""
        result = self.successResultOf(self.make("no-such").run())
        self.assertEqual(result, CheckResult(status=CRITICAL, output="no no-such", certain=True))


class StoppedScriptTests(SynchronousTestCase):
    """A script, with a timeout of 30 s, that runs while its check is removed or replaced."""

    def setUp(self) -> None:
        self.agent = LocalAgent()
        self.started = self.agent.programs.started
        self.results: list[tuple[str, str]] = []
        self.patch(self.agent.local, "update_check", lambda id, status, *_: self.results.append((id, status)))
        self.start(script_args=("old",))
        self.advance(1)
        (self.old,) = self.started

    def start(self, id: str = "c", **fields: Any) -> None:
        """Start or replace a check."""
        self.agent.running.start(HealthCheck(check_id=id), CheckType(interval=SECOND, **fields), ("",))

    def advance(self, seconds: int) -> None:
        """Let time pass."""
        for _ in range(seconds * 4):
            self.agent.clock.advance(0.25)

    def test_finishes(self) -> None:
        """The running script of a removed check finishes, and gives no result."""
        self.agent.running.stop("c")
        self.advance(28)
        self.old.ended.callback(0)
        self.advance(5)
        self.assertEqual((self.old.killed, self.results, self.started), (False, [], [self.old]))

    def test_timeout(self) -> None:
        """The running script of a removed check is killed at its timeout."""
        self.agent.running.stop("c")
        self.advance(31)
        self.assertEqual((self.old.killed, self.results), (True, []))

    def test_agentStops(self) -> None:
        """
        Stopping all checks kills the running scripts of both removed and registered checks, and reports no result.
        """
        self.agent.running.stop("c")
        self.start("other", script_args=("other",))
        self.advance(1)
        self.agent.running.stop_all()
        self.assertEqual(([one.killed for one in self.started], self.results), ([True, True], []))

    def test_nextRunWaits(self) -> None:
        """
        If a check is replaced twice while its old script runs, only the last replacement runs, after the old script has
        ended. The wait does not count towards the new timeout.
        """
        for name in ("second", "third"):
            self.start(script_args=(name,), timeout=15 * SECOND)
            self.advance(10)
        self.assertEqual(self.started, [self.old])
        self.old.ended.callback(2)
        self.advance(1)
        self.started[1].ended.callback(0)
        self.assertEqual(([one.arguments for one in self.started[1:]], self.results), ([("third",)], [("c", PASSING)]))

    def test_shorterTimeout(self) -> None:
        """A replacement waits only for its own timeout. Then the script is killed, so that two never run together."""
        self.start(script_args=("new",), timeout=5 * SECOND)
        self.advance(5)
        self.assertEqual((self.old.killed, self.started), (False, [self.old]))
        self.advance(3)
        self.assertEqual((self.old.killed, self.started[-1].arguments), (True, ("new",)))

    def test_longerTimeout(self) -> None:
        """
        A replacement with a long timeout starts as soon as the old script has reached its own timeout of 30 seconds.
        """
        self.start(script_args=("new",), timeout=600 * SECOND)
        self.advance(32)
        self.assertEqual(len(self.started), 2)

    def test_survivesShorterTimeout(self) -> None:
        """A replacement with a timeout of 5 seconds starts after that time even if the old script cannot be killed."""
        self.patch(self.old, "kill", lambda: None)
        self.start(script_args=("new",), timeout=5 * SECOND)
        self.advance(8)
        self.assertEqual(len(self.started), 2)

    def test_cannotBeKilled(self) -> None:
        """A replacement starts after the old script's timeout of 30 seconds even if that script cannot be killed."""
        self.patch(self.old, "kill", lambda: None)
        self.start(script_args=("new",))
        self.advance(32)
        self.assertEqual(len(self.started), 2)

    def test_otherType(self) -> None:
        """A replacement that runs no program does not wait."""
        self.start(tcp="127.0.0.1:1")
        self.advance(1)
        self.assertEqual(self.results, [("c", CRITICAL)])


class TailTests(SynchronousTestCase):
    """The end of an output that arrives in pieces."""

    def test_anyPieces(self) -> None:
        """
        L{OutputTail} keeps the last bytes and the total size of an output, whatever the size of the pieces in which it
        arrives.
        """
        data = bytes(range(200))
        for size in (1, 7, 200, 300):
            for step in (1, 3, 50, 200):
                tail = OutputTail(size)
                for at in range(0, len(data), step):
                    tail.add(data[at : at + step])
                self.assertEqual((tail.data, tail.size), (data[-size:], 200))


class ProgramTests(TestCase):
    """Programs of this machine."""

    def start(self, *arguments: str, size: int = 4096, **more: Any) -> Program:
        """Start a program; it does not outlive the test."""
        program = program_starter(reactor)(arguments, OutputTail(size), **more)
        self.addCleanup(program.kill)
        return program

    async def test_ends(self) -> None:
        """
        A program's exit code is reported, its standard output and error are collected together, and its standard input
        is empty.
        """
        program = self.start("/bin/sh", "-c", "cat; echo out; echo err >&2; exit 3")
        self.assertEqual(await program.ended, 3)
        self.assertEqual(program.output.data, b"out\nerr\n")

    async def test_noDescriptors(self) -> None:
        """Where the system has no process descriptors, the end of programs is found by polling."""

        def absent(pid: int) -> int:
            raise OSError(errno.ENOSYS, "Function not implemented")

        self.patch(programs, "open_process", absent)
        program = self.start("/bin/sh", "-c", "read line", stdin=self.pipe())
        _reactor().callLater(0, os.close, self.writer)
        self.assertEqual(await program.ended, 1)

    def pipe(self) -> Any:
        """Something to read from, until the test closes C{writer}."""
        reader, self.writer = os.pipe()
        file = os.fdopen(reader, "rb")
        self.addCleanup(file.close)
        return file

    async def test_reactorEnds(self) -> None:
        """When the reactor stops, the existing output is used, and nothing is awaited."""
        program = self.start("/bin/sh", "-c", f"echo begun; echo ready >{self.fifo()}; sleep 600")
        with open(self.path) as ready:
            ready.read()
        program.connectionLost(Failure(ConnectionDone()))
        self.assertEqual((program.output.text(), program.fileno()), ("begun\n", -1))
        program.kill()
        await program.ended

    async def test_signal(self) -> None:
        """The end by a signal has no code."""
        self.assertIsNone(await self.start("/bin/sh", "-c", "kill -TERM $$").ended)

    async def test_muchOutput(self) -> None:
        """All output is read, and its end is stored."""
        program = self.start("/bin/sh", "-c", "head -c 1000000 /dev/zero; echo; echo end", size=4)
        self.assertEqual(await program.ended, 0)
        self.assertEqual((program.output.data, program.output.size), (b"end\n", 1000005))

    async def test_environment(self) -> None:
        """A program has the environment of the agent."""
        self.patch(os, "environ", os.environ.copy())
        program = self.start("/bin/sh", "-c", 'echo "$HOME" "$PATH"')
        await program.ended
        shown = f"{os.environ.get('HOME', '')} {os.environ.get('PATH', '')}\n"
        self.assertEqual(program.output.text(), shown)

    async def test_given(self) -> None:
        """A program reads a file from the current position, and gets additional variables."""
        with tempfile.TemporaryFile() as file:
            file.write(b"not this: " + b"x" * 100_000)
            file.seek(10)
            program = program_starter(reactor)(
                ("/bin/sh", "-c", 'wc -c; echo "$INDEX" "$HOME"'),
                OutputTail(4096),
                stdin=file,
                environment={"INDEX": "7"},
            )
            self.addCleanup(program.kill)
        self.assertEqual(await program.ended, 0)
        self.assertEqual(program.output.text().split(), ["100000", "7", os.environ.get("HOME", "")])

    async def test_group(self) -> None:
        """Killing a program also kills its child process. Killing it a second time has no effect."""
        program = self.start("/bin/sh", "-c", "sleep 600 & echo $!; wait")
        written = Deferred[None]()
        taken = program.output.add

        def add(data: bytes) -> None:
            taken(data)
            if not written.called:
                written.callback(None)

        program.output.add = add  # type: ignore[method-assign]
        await written
        child = int(program.output.data)
        program.kill()
        self.assertIsNone(await program.ended)
        program.kill()  # this has no effect now
        while _state(child) not in ("", "Z"):  # if the process lives on, the test's timeout ends this
            await deferLater(_reactor(), 0.01)

    async def test_toldToEnd(self) -> None:
        """A program can end by itself after SIGTERM; it is killed if it does not."""
        script = f"trap 'echo terminated; %s' TERM; echo ready >{self.fifo()}; while :; do sleep 0.01; done"
        for reaction, code in (("exit 3", 3), (":", None)):
            program = self.start("/bin/sh", "-c", script % reaction)
            with open(self.path) as ready:
                ready.read()
            self.patch(programs, "END_SECONDS", 0.2 if code is None else 600)
            program.end()
            self.assertEqual(await program.ended, code)
            self.assertIn("terminated\n", program.output.text())

    async def test_killedWhileItSays(self) -> None:
        """The output of a killed program, up to its end, is available."""
        program = self.start("/bin/sh", "-c", f"echo begun; echo ready >{self.fifo()}; sleep 600")
        with open(self.path) as ready:  # opens after the program has written its output
            ready.read()
        program.kill()
        await program.ended
        self.assertEqual(program.output.text(), "begun\n")

    def fifo(self) -> str:
        """Make a named pipe, and return its path for a shell."""
        self.path = os.path.abspath(self.mktemp())
        os.mkfifo(self.path)
        return shlex.quote(self.path)

    async def test_cannotStart(self) -> None:
        """The output says why a program cannot be run."""
        for arguments, text in (
            (("/no/such/program",), "fork/exec /no/such/program: no such file or directory"),
            (("no-such-program",), 'exec: "no-such-program": executable file not found in $PATH'),
            ((os.path.abspath(os.curdir),), f"fork/exec {os.path.abspath(os.curdir)}: permission denied"),
            (("true", "a\0b"), "fork/exec true: invalid argument"),
        ):
            error = self.assertRaises(CannotStartProgram, self.start, *arguments)
            self.assertEqual(str(error), text)

    async def test_lostStatus(self) -> None:
        """An exit status that something else has collected is no success."""
        program = self.start("true")
        os.waitpid(program._process.pid, 0)
        self.assertIsNone(await program.ended)
        self.assertIn("The exit status is lost", program.output.text_with_note())

    async def test_check(self) -> None:
        """A script check that runs a real program with exit code 1 gives a warning with the program's output."""
        check = ScriptCheck(program_starter(reactor), _reactor(), ("/bin/sh", "-c", "echo careful; exit 1"), 10.0, 4096)
        self.assertEqual(await check.run(), CheckResult(status=WARNING, output="careful\n"))


def _reactor() -> Any:
    return reactor


def _state(pid: int) -> str:
    """A process's state letter, or an empty text if it does not exist."""
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return ""
