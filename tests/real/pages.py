"""
Run the commands of a page of the documentation, one by one.

Output is compared with what the page shows, except for numbers and ids; C{...} stands for any text or lines. A file
that the page shows is written, and a program that it starts runs until the end. After C{sleep}, a command is repeated
until its output is right.
"""

import re
import select
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from unittest import SkipTest

from tests.real.forking import stand_in
from tests.real.process import AGENT, DEADLINE_SECONDS, TWIST, Process, ProcessTestCase, environment
from tests.waiting import pauses

_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
#: An address as a name in the domain.
_ADDRESS = re.compile(r"[0-9a-f]{8}\.addr")
_INDEX = re.compile(r"ModifyIndex\W+(\d+)")
#: The agent itself, and the end of it or of another program: not for a shell.
_STARTS, _KILLS = re.compile(r"\$ twist txconsul "), re.compile(r"\$ pkill -KILL -f '(.*)'$")
#: Programs that keep running, files that are shown, and commands that take some time.
_RUNS = re.compile(
    r"\$ ((?:haproxy|python -m http\.server|serf agent|twist \S+ txconsul-gossip|txconsul agent|txconsul connect proxy)"
    r" .*)&$"
)
_SHOWS = re.compile(r"\$ cat (\S+)$")
_LATER = re.compile(r"sleep \d+; ")
_EXPORTS = re.compile(r"export (\w+)=(\S+)$")
#: A write prints this if its rehearsal takes over 1.5 s, as on a busy machine or before a server is the leader.
_SLOW_REHEARSAL = re.compile(r"Warning: it is not known whom this cuts off: .*timed out")
_OURS = (_STARTS, _KILLS, _RUNS, _SHOWS)


def blocks(text: str) -> list[list[str]]:
    """The lines of each C{console} block."""
    found = re.findall(r"^```console\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    return [block.splitlines() for block in found]


def steps(lines: list[str]) -> list[tuple[str, list[str]]]:
    """The commands of a block, each with the lines that it shows. What runs beside the next command is one with it."""
    found: list[tuple[str, list[str]]] = []
    for line in lines:
        if line.startswith("  ") and found[-1][0].startswith("for ") and not found[-1][0].endswith("done"):
            found[-1] = (f"{found[-1][0]}\n{line}", [])
        elif not line.startswith("$ "):
            found[-1][1].append(line)
        elif found and found[-1][0].endswith("&") and not _RUNS.match(found[-1][0]):
            beside = found[-1][0].removesuffix("&")
            found[-1] = (f"{beside}> beside & {line[2:]}; wait; cat beside", found[-1][1])
        else:
            found.append((line if any(one.match(line) for one in _OURS) else line[2:], []))
    return found


def pattern(line: str) -> str:
    """
    A pattern for a line of the page: ids, addresses, numbers and column widths may differ, the rest must be equal.
    """
    parts = []
    for piece in re.split(rf"({_UUID.pattern}|{_ADDRESS.pattern}|\d+|  +| ?\.\.\. ?)", line):
        if piece.strip() == "...":
            parts.append(".*")
        elif _UUID.fullmatch(piece):
            parts.append(f"({_UUID.pattern})")
        elif _ADDRESS.fullmatch(piece):
            parts.append(_ADDRESS.pattern)
        elif piece.isdigit():
            parts.append(r"\d+")
        else:
            parts.append("  +" if piece.startswith("  ") else re.escape(piece))
    return "".join(parts) + r"[^\S\n]*"


def match_output(shown: list[str], lines: list[str]) -> re.Match[str] | None:
    """Compare lines with those that the page shows. The groups of the match are the ids."""
    patterns = ["(?:.*\n)*" if line == "..." else f"{pattern(line)}\n" for line in shown]
    return re.fullmatch("".join(patterns), "".join(f"{line}\n" for line in lines if not _SLOW_REHEARSAL.match(line)))


class PageTestCase(ProcessTestCase):
    """
    Runs the commands of the page.

    @ivar programs: those that the page needs.
    @ivar host: with C{port}, the address of the HTTP API, which is localhost:8500 on the page.
    @ivar places: addresses on the page -> addresses of this test.
    """

    page: Path
    programs: tuple[str, ...] = ()
    host: str
    port: int
    places: dict[str, str]

    def setUp(self) -> None:
        super().setUp()
        if not self.page.is_file():
            raise SkipTest(f"docs/{self.page.name} is missing beside these tests")
        for program in self.programs:
            if shutil.which(program) is None:
                raise SkipTest(f"{program} is not installed: script/debian-packages")
        self.exported: dict[str, str] = {}
        self.running: list[tuple[str, Process]] = []

    def here(self, text: str) -> str:
        """A command or a file with the addresses of this test."""
        for theirs, ours in self.places.items():
            text = text.replace(theirs, ours)
        return text

    def run_on(self, command: str) -> None:
        """Start a program that runs until the end of the test."""
        command_line, _, file = self.here(command).partition("> ")
        program, *arguments = shlex.split(command_line)
        if program not in ("python", "twist", "txconsul") and shutil.which(program) is None:
            raise SkipTest(f"{program} is not installed: script/debian-packages; the page was right up to there")
        if program == "haproxy":
            arguments.insert(0, "-db")
        if program == "serf":
            arguments.append(f"-rpc-addr={self.bind_host}:7373")
        ours = {"python": (sys.executable,), "twist": TWIST, "txconsul": AGENT[:-1]}
        started = ours.get(program, (program,))
        if file:
            started = stand_in(program) if program == "txconsul" else started
            started = ("sh", "-c", f'exec "$@" > {shlex.quote(file.strip())}', "sh", *started)
        env = {"CONSUL_HTTP_ADDR": f"{self.host}:{self.port}"}
        self.running.append((command, self.run_program(*started, *arguments, env=env)))

    def end(self, pattern: str) -> None:
        """Kill a program that runs on."""
        for command, process in self.running:
            if re.search(pattern, command):
                process.kill()
                return
        self.fail(f"nothing runs that looks like {pattern!r}")

    def shell(self, command: str) -> list[str]:
        """Run a command of the page against this agent. @return: the lines that it writes."""
        place = f"{self.host}:{self.port}"
        python = shlex.quote(sys.executable)
        command = self.here(command)
        command = re.sub(r"(^|[;&|] )curl ", r"\1curl -sS -w '\\n' ", command)
        command = re.sub(r"(^|[;&|] |\$\(|\n +)txconsul ", rf"\1{shlex.join(stand_in('txconsul'))} ", command)
        command = re.sub(r"(^|[;&|] )python ", rf"\1{python} ", command)
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=self.directory,
            env=environment(CONSUL_HTTP_ADDR=place, SERF_RPC_ADDR=f"{self.bind_host}:7373") | self.exported,
            capture_output=True,
            text=True,
            timeout=DEADLINE_SECONDS,
        )
        return [line for line in (done.stdout + done.stderr).splitlines() if line]

    def ask_until(self, command: str, fits: Callable[[list[str]], bool]) -> list[str]:
        """Repeat a command until its output is right, or the time is over."""
        end, waits = time.monotonic() + DEADLINE_SECONDS, pauses()
        while not fits(got := self.shell(command)) and time.monotonic() < end:
            select.select([], [], [], next(waits))
        return got

    def check(self, command: str, wanted: list[str], ids: dict[str, str]) -> None:
        """Run a command and compare its output with the page."""
        if later := _LATER.match(command):
            got = self.ask_until(command[later.end() :], lambda lines: match_output(wanted, lines) is not None)
        else:
            got = self.shell(command)
        if "> beside &" in command:  # two programs write, and either may be first
            got, wanted = sorted(got), sorted(wanted)
        shown, output = "\n".join(wanted), "\n".join(got)
        match = match_output(wanted, got)
        if match is None:
            self.fail(f"{command}:\n{output}\ninstead of:\n{shown}")
        ids.update(zip(_UUID.findall(shown), match.groups(), strict=True))
        for theirs, ours in zip(_INDEX.findall(shown), _INDEX.findall(output), strict=False):  # for later commands
            ids.update({f"{name}={theirs}": f"{name}={ours}" for name in ("index", "cas")})

    def follow(self, text: str) -> int:
        """Run all commands of a text. @return: the number of commands whose output was compared."""
        #: Ids and indexes on the page -> those of this run, for later commands that name them.
        ids: dict[str, str] = {}
        count = 0
        for block in blocks(text):
            for command, shown in steps(block):
                if _STARTS.match(command):
                    continue
                if killed := _KILLS.match(command):
                    self.end(killed[1])
                    continue
                if file := _SHOWS.match(command):
                    (self.directory / file[1]).write_text(self.here("\n".join(shown)) + "\n")
                    continue
                if program := _RUNS.match(command):
                    self.run_on(program[1])
                    continue
                for theirs, ours in ids.items():
                    command = command.replace(theirs, ours)
                if exported := _EXPORTS.match(self.here(command)):
                    self.exported[exported[1]] = exported[2]
                    continue
                self.check(command, [line for line in shown if line], ids)
                count += 1
        return count
