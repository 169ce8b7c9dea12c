"""C{lock} and C{watch} on a pseudo-terminal: pagers, password prompts, Ctrl-C and Ctrl-Z."""

import os
import shlex
import sys
from collections.abc import Iterator

from tests.real.process import COMMAND, ProcessTestCase, environment
from tests.real.terminal import CTRL_C, CTRL_Z, InteractiveShell

TXCONSUL = shlex.join(COMMAND)
LOCK = f"{TXCONSUL} lock -child-exit-code -shell=false jobs/$$"
WATCH = f"{TXCONSUL} watch -type=key -key=a -shell=false"
_ENDLESS = (
    "import runpy, txconsul.cli.posix_child as c; c.END_SECONDS = 1e6; runpy.run_module('txconsul', {}, '__main__')"
)
#: Its job has unlimited time to end, so that a busy machine changes nothing.
ENDLESS_LOCK = LOCK.replace(TXCONSUL, shlex.join([sys.executable, "-c", _ENDLESS]))

#: Parts of jobs. They wait without starting a process, because a shell can miss a signal while it starts one.
ASK = 'stty -echo </dev/tty; echo Password: >&2; read word </dev/tty; stty echo </dev/tty; echo "got $word" >&2'
WORK = "echo working >&2; read _ <go"
#: More than a pipe holds, so the job ends only if the pager runs.
OUTPUT = "seq 50000"
PAGER = 'read _; stty echo </dev/tty; echo More; read key </dev/tty; echo "key $key"; cat >/dev/null'
#: What both commands print at the end of a job. A stopped command would not.
ENDED = "handler: exit status 7"


class TerminalTests(ProcessTestCase):
    """Most tests run both commands, one after the other."""

    def setUp(self) -> None:
        super().setUp()
        self.started()
        os.mkfifo(self.directory / "go")
        self.go = os.open(self.directory / "go", os.O_RDWR)
        self.addCleanup(os.close, self.go)

    def shell(self, command: str, line: str, job: str, **files: str) -> InteractiveShell:
        """Write some scripts, and type a line into a new bash. In all of them, RUN is the command with its job."""
        for name, text in {"job": f"echo $$ >pid; {job}; exit 7", "pager": PAGER, **files}.items():
            (self.directory / name).write_text(text.replace("RUN", f"{command} sh job"))
        variables = environment(CONSUL_HTTP_ADDR=f"unix://{self.socket_path}")
        shell = InteractiveShell(["bash", "--norc", "--noediting", "-i"], self.directory, variables)
        self.addCleanup(shell.close)
        shell.wait_for("ready>")
        shell.type(line.replace("RUN", f"{command} sh job") + "\n")
        return shell

    def shells(self, line: str, job: str, **files: str) -> Iterator[InteractiveShell]:
        """Yield a L{shell} for each command."""
        return (self.shell(command, line, job, **files) for command in (LOCK, WATCH))

    def job_group(self) -> int:
        return int((self.directory / "pid").read_text())

    def enter_password(self, shell: InteractiveShell, times: int = 1) -> None:
        shell.wait_for("Password:", times)
        shell.type("secret\n")
        shell.wait_for("got secret", times)

    def turn_page(self, shell: InteractiveShell) -> None:
        shell.wait_for("More")
        shell.type("n\n")
        shell.wait_for("key n")

    def wait_for_read(self, shell: InteractiveShell, text: str) -> None:
        """Wait until the job has printed a text and reads C{go}. dash misses a signal just before that read."""
        shell.wait_for(text)
        self.comes(lambda: shell.waits_for_input(self.directory / "go"), True)

    def press(self, shell: InteractiveShell, key: str) -> None:
        """Press a control key while the job works, and wait for its echo, which follows the signal."""
        self.wait_for_read(shell, "working")
        shell.type(key)
        shell.wait_for("^" + chr(ord(key) + 64))

    def finish(self, shell: InteractiveShell) -> None:
        """Let the job end, and check that the command notices it."""
        os.write(self.go, b"\n")
        shell.wait_for(ENDED)

    def test_alone(self) -> None:
        """
        A job that runs outside a pipeline or script becomes the terminal's foreground process group, even if it never
        uses the terminal.
        """
        for shell in self.shells("RUN", WORK):
            shell.wait_for("working")
            self.comes(shell.foreground_group, self.job_group())

    def test_pager(self) -> None:
        """A pager reads keys while the job runs."""
        for shell in self.shells("RUN | sh pager", f"{OUTPUT}; {WORK}"):
            self.turn_page(shell)
            self.finish(shell)

    def test_password(self) -> None:
        """The job of a script can ask for a password, and so can the script after it."""
        for shell in self.shells("sh script", ASK, script=f"RUN; {ASK}"):
            self.enter_password(shell)
            self.enter_password(shell, 2)

    def test_passwordIndirectly(self) -> None:
        """
        A job under C{lock} can ask for a password inside a command substitution, and when C{lock} itself is run by
        C{watch} in a pipeline.
        """
        for line in ("x=$(RUN)", f"{WATCH} RUN | cat"):
            self.enter_password(self.shell(LOCK, line, ASK))

    def test_passwordAndPager(self) -> None:
        """
        In a pipeline, the job can read a password from the terminal, then the pager a key, and then the job another
        password.
        """
        for shell in self.shells("RUN | sh pager", f"{ASK}; {OUTPUT}; {ASK}"):
            self.enter_password(shell)
            self.turn_page(shell)
            self.enter_password(shell, 2)
            shell.wait_for(ENDED)

    def test_background(self) -> None:
        """A job in the background gets the terminal only after C{fg}."""
        for shell in self.shells("set -b; bash script &", ASK, script="RUN; true"):
            shell.wait_for("Stopped")
            shell.type("fg\n")
            self.enter_password(shell)

    def test_interruptStatus(self) -> None:
        """After Ctrl-C the lock is released, and the exit status is the documented one."""
        for command, status in ((LOCK, 2), (LOCK.replace("-child-exit-code", ""), 0), (WATCH, 0)):
            shell = self.shell(command, "RUN; echo status $?", WORK)
            self.press(shell, CTRL_C)
            shell.wait_for(f"status {status}")
            self.assertEqual(self.ask("GET", "/v1/session/list").json(), [])

    def test_interruptScript(self) -> None:
        """Ctrl-C reaches a script, also if the job has the terminal, and also if the job handles the signal."""
        script = "trap 'echo trapped $?; exit 130' INT; RUN; echo went on"
        for before in ("true", "stty echo </dev/tty", "stty echo </dev/tty; trap 'exit 0' INT"):
            for command, status in ((LOCK, 2), (WATCH, 0)):
                shell = self.shell(command, "bash script", f"{before}; {WORK}", script=script)
                self.press(shell, CTRL_C)
                shell.wait_for("ready>", times=2)
                self.assertIn(f"trapped {status}", shell.output)

    def test_cleanup(self) -> None:
        """After Ctrl-C, a job gets one SIGINT and cleans up with the lock held, also if it has the terminal."""
        for line, before in (("bash script", "true"), ("RUN | cat", "true"), ("bash script", "stty echo </dev/tty")):
            job = f"{before}; trap 'trap - INT; echo cleaning >&2; read _ <go; exit 7' INT; {WORK}"
            shell = self.shell(ENDLESS_LOCK, line, job, script="RUN; true")
            self.press(shell, CTRL_C)
            shell.wait_for("cleaning")
            self.assertEqual(len(self.ask("GET", "/v1/session/list").json()), 1)
            self.finish(shell)
            self.comes(lambda: self.ask("GET", "/v1/session/list").json(), [])

    def test_cleanupEnds(self) -> None:
        """A job that goes on after Ctrl-C gets SIGTERM."""
        job = f"trap '' INT; trap 'exit 7' TERM; {WORK}"
        shell = self.shell(LOCK, "bash script", job, script="RUN; true")
        self.press(shell, CTRL_C)
        shell.wait_for(ENDED)

    def test_lostDuringCleanup(self) -> None:
        """A job that is cleaning up after Ctrl-C gets SIGTERM as soon as its lock is lost."""
        job = f"trap 'exit 7' TERM; trap 'echo cleaning >&2; read _ <go' INT; {WORK}"
        shell = self.shell(ENDLESS_LOCK, "bash script", job, script="RUN; true")
        self.press(shell, CTRL_C)
        self.wait_for_read(shell, "cleaning")
        self.ask("PUT", f"/v1/session/destroy/{self.ask('GET', '/v1/session/list').json()[0]['ID']}")
        shell.wait_for(ENDED)

    def test_signalWithoutKey(self) -> None:
        """A SIGINT that was sent only to the job or the command does not reach the script."""
        for target in ("$$", "$PPID"):
            job = f"stty echo </dev/tty; kill -INT {target}; {WORK}"
            shell = self.shell(LOCK, "bash script", job, script="trap exit INT; RUN; echo went on")
            shell.wait_for("ready>", times=2)
            self.assertIn("went on", shell.output)

    def test_suspend(self) -> None:
        """Ctrl-Z stops neither the job nor the command: alone, in a pipeline, and in a script."""
        for line in ("RUN >/dev/null", "RUN | tail -1", "bash script"):
            for shell in self.shells(line, f"{WORK}; {OUTPUT}", script="RUN >/dev/null; true"):
                self.press(shell, CTRL_Z)
                self.finish(shell)

    def test_suspendLate(self) -> None:
        """A pager is also continued if it stops itself some time after Ctrl-Z."""
        pager = f"read _; {WORK}; kill -TSTP $$; cat >/dev/null"
        shell = self.shell(LOCK, "RUN | sh pager", OUTPUT, pager=pager)
        self.press(shell, CTRL_Z)
        self.finish(shell)

    def test_lostWithFullPipe(self) -> None:
        """The job of a lost lock is ended although the command cannot write to its pager."""
        fill = "dd if=/dev/zero of=/dev/stdout bs=1 oflag=nonblock"
        job = f"trap 'echo told >&2; exit' TERM; {fill}; {WORK}"
        shell = self.shell(LOCK.replace("-child-exit-code", "-verbose"), "RUN | cat go", job)
        self.wait_for_read(shell, "working")
        self.ask("PUT", f"/v1/session/destroy/{self.ask('GET', '/v1/session/list').json()[0]['ID']}")
        shell.wait_for("told")
