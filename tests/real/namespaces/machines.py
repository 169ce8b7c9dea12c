"""
Machines for the pages whose prompts name one, as in C{one$ txconsul members}.

Each is a network namespace at one bridge, with a host name and a directory of its own. The conventions are those of
L{tests.real.pages}. A file from C{> NAME} or C{-output NAME} is copied to each machine whose command names it.
"""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from tests.real.forking import stand_in
from tests.real.namespaces.network import Namespace, Site
from tests.real.pages import blocks, match_output
from tests.real.process import LISTENING, Process, environment, until
from tests.waiting import DEADLINE_SECONDS

_PROMPT = re.compile(r"(\w+)\$ (.*?)(?: +# .*)?")


def commands(text: str) -> Iterator[tuple[str, str, list[str]]]:
    """The machine, the command and the output that is shown, for each prompt of a page."""
    for block in blocks(text):
        starts = [number for number, line in enumerate(block) if _PROMPT.fullmatch(line)]
        for start, end in zip(starts, [*starts[1:], len(block)], strict=False):
            name, command = _PROMPT.fullmatch(block[start]).groups()
            yield name, command, block[start + 1 : end]


class Machine:
    """
    One machine.

    @ivar agent: its agent, once that is started.
    @ivar processes: the programs that keep running.
    """

    def __init__(self, namespace: Namespace, name: str, address: str) -> None:
        self.namespace, self.name, self.address = namespace, name, address
        self.directory = namespace.site.directory / name
        self.directory.mkdir()
        self.agent: Process | None = None
        self.processes: list[Process] = []
        self._prelude = f"cd {self.directory}; export PATH={namespace.site.directory}/bin:$PATH\n"

    def start(self, command: str) -> Process:
        """Start a program that keeps running."""
        script = f"{self._prelude}echo {self.name} > /proc/sys/kernel/hostname && exec {command}"
        self.processes.append(self.namespace.start("unshare", "--uts", "sh", "-c", script))
        return self.processes[-1]

    def run(self, command: str) -> tuple[int, list[str]]:
        """Run a command. Return its exit status, and the lines that it writes."""
        arguments = ["nsenter", f"--net={self.namespace.path}", "sh", "-c", self._prelude + command]
        done = subprocess.run(arguments, env=environment(), capture_output=True, text=True, timeout=DEADLINE_SECONDS)
        return done.returncode, [line for line in (done.stdout + done.stderr).splitlines() if line]

    def check(self, command: str, shown: list[str]) -> None:
        """Run a command, which must succeed and write what is shown. After C{sleep}, it is repeated until it does."""
        results = []

        def attempt(command: str) -> bool:
            results.append(self.run(command))
            return results[-1][0] == 0 and match_output(shown, results[-1][1]) is not None

        def complaint() -> str:
            return "\n".join([f"{self.name}$ {command}", *results[-1][1], f"exit status {results[-1][0]}"])

        if later := re.match(r"sleep \d+; ", command):
            until(lambda: attempt(command[later.end() :]), complaint)
        else:
            assert attempt(command), complaint()

    def evaluate(self, command: str) -> None:
        """Keep the variables that a command prints for all later ones."""
        status, lines = self.run(command)
        assert status == 0, lines
        self._prelude += "".join(f"{line}\n" for line in lines)


class Machines(dict[str, Machine]):
    """
    The machines by name. Each is made when it is first named, and gets the next address from 10.0.0.1 on.

    @ivar written: the contents of the files that commands have written, in order.
    """

    def __init__(self, site: Site, programs: Mapping[str, tuple[str, ...]] = {}) -> None:
        """@param programs: more commands by name, with the words that run them."""
        self.written: list[str] = []
        self._files: dict[str, Path] = {}
        self._switch = Namespace(site)
        self._switch.run("ip link add name bridge up type bridge")
        (site.directory / "bin").mkdir()
        ours = {name: stand_in(name) for name in ("txconsul", "twist")}
        for name, words in {**ours, "python": (sys.executable,), **programs}.items():
            path = site.directory / "bin" / name
            path.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
            path.chmod(0o755)

    def __missing__(self, name: str) -> Machine:
        number = len(self) + 1
        namespace = self._switch.add_neighbour(f"port{number}", f"10.0.0.{number}")
        self._switch.run(f"ip link set port{number} master bridge")
        self[name] = Machine(namespace, name, f"10.0.0.{number}")
        return self[name]

    def follow(self, text: str) -> None:
        """Run the commands of a page."""
        for name, command, shown in commands(text):
            machine = self[name]
            self._copy_files(machine, command)
            if command.startswith("twist txconsul"):
                machine.agent = machine.start(command)
                machine.agent.wait_for(LISTENING)
            elif command.endswith("&"):
                machine.start(command.removesuffix("&"))
            elif evaluated := re.fullmatch(r'eval "\$\((.*)\)"', command):
                machine.evaluate(evaluated[1])
            elif file := re.fullmatch(r"cat (\S+\.hcl)", command):
                (machine.directory / file[1]).write_text("\n".join(shown) + "\n")
            elif file := re.search(r"(?:>|-output) ([\w.]+)$", command):  # a page need not show standard error
                machine.check(command, shown or ["..."])
                self._files[file[1]] = machine.directory / file[1]
                self.written.append(self._files[file[1]].read_text())
            else:
                machine.check(command, shown)

    def _copy_files(self, machine: Machine, command: str) -> None:
        for name in self._files.keys() & re.split(">|-output", command)[0].split():
            (machine.directory / name).write_bytes(self._files[name].read_bytes())

    def logs(self) -> str:
        """The ends of all programs' output."""
        parts = [(f"-- {name}", *one.lines[-25:]) for name, machine in self.items() for one in machine.processes]
        return "\n".join(line[:400] for part in parts for line in part)
