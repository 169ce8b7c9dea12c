"""
The commands of docs/getting-started.md, one by one, with curl, dig, HAProxy, serf, our own command line and py-consul:
first on one server, then on a datacenter of four agents.

Output is compared with what the page shows, except for numbers and ids. Where the page starts or kills the agent, this
test does it in its own way. A file that the page shows is written, and a program that it starts runs until the end.
After C{sleep}, a command is repeated until its output is right.
"""

from __future__ import annotations

import re
import select
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from unittest import SkipTest

from tests.real.process import AGENT, DEADLINE_SECONDS, ROOT, TWIST, Process, ProcessTestCase, environment, fetch, until

PAGE = ROOT / "docs" / "getting-started.md"
#: The heading at which the second test begins.
DATACENTER = "\n## Three servers and a client\n"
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
_OURS = (_STARTS, _KILLS, _RUNS, _SHOWS)
#: A command that may fail for a while is tried again after so many seconds.
TRY_AGAIN_SECONDS = 0.2


def blocks(text: str) -> list[list[str]]:
    """The lines of each C{console} block."""
    found = re.findall(r"^```console\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    return [block.splitlines() for block in found]


def steps(lines: list[str]) -> list[tuple[str, list[str]]]:
    """The commands of a block, each with the lines that it shows. What runs beside the next command is one with it."""
    found: list[tuple[str, list[str]]] = []
    for line in lines:
        if not line.startswith("$ "):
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
    for piece in re.split(rf"({_UUID.pattern}|{_ADDRESS.pattern}|\d+|  +)", line):
        if _UUID.fullmatch(piece):
            parts.append(f"({_UUID.pattern})")
        elif _ADDRESS.fullmatch(piece):
            parts.append(_ADDRESS.pattern)
        elif piece.isdigit():
            parts.append(r"\d+")
        else:
            parts.append("  +" if piece.startswith("  ") else re.escape(piece))
    return "".join(parts) + r"\s*"


def looks_like(shown: list[str], lines: list[str]) -> bool:
    """Are these the lines that the page shows?"""
    return len(shown) == len(lines) and all(
        re.fullmatch(pattern(expected), line) for expected, line in zip(shown, lines, strict=True)
    )


class PageTestCase(ProcessTestCase):
    """
    Runs the commands of the page.

    @ivar host: with C{port}, the address of the HTTP API, which is localhost:8500 on the page.
    @ivar places: addresses on the page -> addresses of this test.
    """

    host: str
    port: int
    places: dict[str, str]

    def setUp(self) -> None:
        super().setUp()
        if not PAGE.is_file():
            raise SkipTest("docs/getting-started.md is missing beside these tests")
        for program in "curl", "dig":
            if shutil.which(program) is None:
                raise SkipTest(f"{program} is not installed: script/debian-packages")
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
        command = re.sub(r"(^|[;&|] )txconsul ", rf"\1{python} -m txconsul ", command)
        command = re.sub(r"(^|[;&|] )python ", rf"\1{python} ", command)
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=self.directory,
            env=environment(CONSUL_HTTP_ADDR=place, SERF_RPC_ADDR=f"{self.bind_host}:7373"),
            capture_output=True,
            text=True,
            timeout=DEADLINE_SECONDS,
        )
        return [line for line in (done.stdout + done.stderr).splitlines() if line]

    def ask_until(self, command: str, fits: Callable[[list[str]], bool]) -> list[str]:
        """Repeat a command until its output is right, or the time is over."""
        until = time.monotonic() + DEADLINE_SECONDS
        while not fits(got := self.shell(command)) and time.monotonic() < until:
            select.select([], [], [], TRY_AGAIN_SECONDS)
        return got

    def check(self, command: str, wanted: list[str], ids: dict[str, str]) -> None:
        """Run a command and compare its output with the page."""
        if later := _LATER.match(command):
            got = self.ask_until(command[later.end() :], lambda lines: looks_like(wanted, lines))
        else:
            got = self.shell(command)
        if "> beside &" in command:  # two programs write, and either may be first
            got, wanted = sorted(got), sorted(wanted)
        self.assertEqual(len(got), len(wanted), f"{command}: {got}")
        for line, expected in zip(got, wanted, strict=True):
            match = re.fullmatch(pattern(expected), line)
            self.assertIsNotNone(match, f"{command}: {line!r} instead of {expected!r}")
            assert match is not None
            ids.update(zip(_UUID.findall(expected), match.groups(), strict=True))
            # a later command may wait for a change after an index that the page shows
            indexes = (f"index={found}" for found in _INDEX.findall(expected))
            ids.update(zip(indexes, (f"index={found}" for found in _INDEX.findall(line)), strict=True))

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
                self.check(command, [line for line in shown if line], ids)
                count += 1
        return count


class TourTests(PageTestCase):
    """The commands of the tour, with one server."""

    def setUp(self) -> None:
        """Start an agent at an address of its own."""
        super().setUp()
        self.host, self.port = self.own_address()
        dns_host, dns_port = self.own_address()
        site_host, site_port = self.own_address()
        proxy_host, proxy_port = self.own_address()
        mesh_host, mesh_port = self.own_address()
        shop_host, shop_port = self.own_address()
        self.places = {
            "localhost:8500": f"{self.host}:{self.port}",
            "@127.0.0.1 -p 8600": f"@{dns_host} -p {dns_port}",
            "127.0.0.1:8600": f"{dns_host}:{dns_port}",
            "127.0.0.1:8080": f"{proxy_host}:{proxy_port}",
            "127.0.0.1:8000": f"{site_host}:{site_port}",
            "127.0.0.1:8443": f"{mesh_host}:{mesh_port}",
            "web:8181": f"web:{shop_host}:{shop_port}",
            "localhost:8181": f"{shop_host}:{shop_port}",
            "127.0.0.1:790": f"{self.bind_host}:790",
            "--bind 127.0.0.1 --directory site 8000": f"--bind {site_host} --directory site {site_port}",
            'address = "127.0.0.1"': f'address = "{site_host}"',
            "port    = 8000": f"port = {site_port}",
        }
        self.file = self.configuration(
            addresses={"http": self.host, "dns": dns_host}, ports={"http": self.port, "dns": dns_port}
        )
        self.process = self.run_agent_again()

    def run_agent_again(self) -> Process:
        """Start it, and wait until it serves."""
        process = self.run_agent("-config-file", self.file)
        self.wait_until_it_serves(process)
        return process

    def end(self, pattern: str) -> None:
        """Kill a running program. The agent is restarted."""
        if pattern != "twist txconsul":
            super().end(pattern)
            return
        self.process.kill()
        self.process = self.run_agent_again()

    def test_tour(self) -> None:
        """README's first commands, and then those up to the datacenter, write what the pages show."""
        self.assertEqual(self.follow((ROOT / "README.md").read_text()), 2)
        self.assertGreater(self.follow(PAGE.read_text().partition(DATACENTER)[0]), 10)
        self.stopped(self.process)


class DatacenterTests(PageTestCase):
    """Three servers and a client."""

    def shell(self, command: str) -> list[str]:
        """Run a command like a person, who is slower than the agents: they have noticed a killed one."""
        lines = super().shell(command)
        if command.startswith("kill "):
            until(lambda: any(process.popen.poll() is not None for _, process in self.running), lambda: "none ended")
            for _ in range(2):  # each answer takes a turn, in which the client reads its connections
                fetch(self.host, self.port, "GET", "/v1/agent/self")
        return lines

    def test_leaderKilled(self) -> None:
        """Three servers form a cluster, and writes succeed after the leader was killed."""
        self.host, self.port = self.bind_host, 8500
        self.places = {f"127.0.0.1{number}": self.own_address()[0] for number in (1, 2, 3)}
        self.places |= {
            "localhost": self.host,
            "-bind=127.0.0.1 ": f"-bind={self.host} -client={self.host} ",
            "127.0.0.1:": f"{self.host}:",
        }
        self.assertGreater(self.follow(PAGE.read_text().partition(DATACENTER)[2]), 5)
