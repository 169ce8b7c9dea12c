"""Programs that are started for users."""

import os
import select
import signal
import subprocess
from itertools import product
from pathlib import Path
from unittest import skipUnless
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import IS_LINUX
from txconsul.system.process import child_processes
from txconsul.system.process.child_processes import (
    CannotStartProgram,
    input_file,
    is_group_running,
    signal_group,
    start_program,
)
from txconsul.system.processes import open_process


class ProgramTests(SynchronousTestCase):
    """What starts and ends them."""

    def said(self, *words: str, **environment: str) -> str:
        """What a program writes."""
        process = start_program(words, {**os.environ, **environment}, stdout=subprocess.PIPE)
        return process.communicate()[0].decode().strip()

    def test_fileLimit(self) -> None:
        """
        A started program gets the saved limit of open files, its arguments without shell expansion, and all environment
        variables, even one with a dot in its name.
        """
        self.patch(child_processes, "_file_limit", 77)
        self.assertEqual(self.said("sh", "-c", 'ulimit -S -n; echo "$@"', "x", "a b", "$HOME"), "77\na b $HOME")
        self.assertEqual(self.said("printenv", "a.b", "c", **{"a.b": "1 2", "c": "3"}), "1 2\n3")

    def test_unusualNames(self) -> None:
        """
        A program runs and gets its variable even if either name looks like an option or an assignment, and if C{PATH}
        has no other programs.
        """
        self.patch(child_processes, "_file_limit", 77)
        directory = Path(self.mktemp()).resolve()
        directory.mkdir()
        for name in ("plain", "a=b", "-i", "-a=b"):
            (directory / name).symlink_to("/usr/bin/printenv")
            for program, variable in product((name, str(directory / name)), ("usual", "my.var", "--unset")):
                self.assertEqual(self.said(program, "--", variable, PATH=str(directory), **{variable: "1"}), "1")

    def test_equalsSign(self) -> None:
        """A script with C{=} in its path runs, with the limit."""
        self.patch(child_processes, "_file_limit", 77)
        script = Path(self.mktemp() + "=a").resolve()
        script.write_text("#!/bin/sh\nulimit -S -n; exit 2\n")
        script.chmod(0o700)
        process = start_program([str(script)], {"my.var": "1"}, stdout=subprocess.PIPE)
        self.assertEqual((process.communicate()[0], process.returncode), (b"77\n", 2))

    def test_invitation(self) -> None:
        """Programs do not get the agent's invitation."""
        self.assertEqual(self.said("sh", "-c", 'echo "$TXCONSUL_INVITATION$b"', TXCONSUL_INVITATION="a", b="b"), "b")

    def test_missing(self) -> None:
        """
        A program that is missing or not executable raises C{CannotStartProgram} with the reason, with or without a
        saved limit of open files.
        """
        plain = Path(self.mktemp())
        plain.write_text("no program")
        for limit in (None, 77):
            self.patch(child_processes, "_file_limit", limit)
            for word, reason in {
                "no-such-program": 'exec: "no-such-program": executable file not found in $PATH',
                "/no/such": "fork/exec /no/such: no such file or directory",
                str(plain.resolve()): f"fork/exec {plain.resolve()}: permission denied",
                "/tmp": "fork/exec /tmp: permission denied",
            }.items():
                self.assertEqual(str(self.assertRaises(CannotStartProgram, start_program, [word])), reason)

    @skipUnless(IS_LINUX, "needs descriptors of processes")
    def test_oldSystems(self) -> None:
        """
        A program gets its input, and its end can be awaited, even if Python lacks C{memfd_create} or C{pidfd_open}.
        """
        for name in ("", "memfd_create", "pidfd_open"):
            with patch.dict(os.__dict__):
                os.__dict__.pop(name, None)
                with input_file(b"text") as file:
                    process = start_program(["cat"], stdin=file, stdout=subprocess.PIPE)
                descriptor = open_process(process.pid)
            self.assertEqual(process.communicate()[0], b"text")
            self.assertEqual(select.select([descriptor], [], [], 60), ([descriptor], [], []))
            os.close(descriptor)

    def test_group(self) -> None:
        """Killing a program's process group also ends the child that it has started, and a later signal is harmless."""
        process = start_program(["sh", "-c", "sleep 600 & echo begun; wait"], stdout=subprocess.PIPE)
        self.addCleanup(lambda: process.returncode is None and signal_group(process, signal.SIGKILL))
        assert process.stdout is not None
        self.assertEqual(process.stdout.readline(), b"begun\n")
        self.assertTrue(is_group_running(process))
        signal_group(process, signal.SIGKILL)
        self.assertEqual(process.stdout.read(), b"")  # no process has it open
        process.stdout.close()
        while is_group_running(process):  # ends although the program's exit status was not collected
            select.select([], [], [], 0.01)
        process.wait()
        signal_group(process, signal.SIGKILL)
