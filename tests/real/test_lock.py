"""C{txconsul lock} as a process: the lock, its duration, and the end of the program."""

import fcntl
import signal
import sys

from tests.real.process import Process, ProcessTestCase, until

#: Loops of programs that do not outlive the command which runs them, whatever becomes of that.
UNTIL_GO = "until [ -e go ]; do sleep 0.05; kill -0 $PPID || exit 9; done"
FOR_EVER = "while kill -0 $PPID; do sleep 0.2; done"
#: Work below a shell, which a signal to the shell alone does not end. It locks the file C{held} for as long as it runs.
WORK = "sh -c 'exec 9>held; flock 9; echo BEGIN; sleep 60'; true"


class LockTests(ProcessTestCase):
    """Against one agent."""

    def setUp(self) -> None:
        """The agent runs."""
        super().setUp()
        self.agent = self.started()

    def lock(self, *words: str) -> Process:
        """The command, with the prefix C{jobs}."""
        arguments = (sys.executable, "-m", "txconsul", "lock", "-verbose", *words)
        address = f"unix://{self.socket_path}"
        return self.run_program(*arguments, env={"CONSUL_HTTP_ADDR": address, "SHELL": "/bin/sh"})

    def gone(self) -> None:
        """Check that no key and no session is left."""
        self.assertEqual(self.ask("GET", "/v1/kv/jobs?keys").status, 404)
        self.assertEqual(self.ask("GET", "/v1/session/list").json(), [])

    def test_one(self) -> None:
        """
        While one C{lock} command holds the lock, another with a timeout fails, and one without runs its program after
        the first has ended. No key or session is left.
        """
        first = self.lock("jobs", f"echo BEGIN $CONSUL_LOCK_HELD; {UNTIL_GO}; echo END")
        first.wait_for("BEGIN true")
        impatient = self.lock("-timeout=100ms", "jobs", "echo NEVER")
        self.assertEqual(impatient.wait(), 1)
        self.assertIn("Shutdown triggered or timeout during lock acquisition", impatient.output)
        second = self.lock("jobs", "cat seen")
        (self.directory / "seen").write_text("SEEN\n")
        (self.directory / "go").touch()
        self.assertEqual((first.wait(), second.wait()), (0, 0))
        self.assertIn("END", first.lines)
        self.assertIn("SEEN", second.lines)
        self.gone()

    def test_several(self) -> None:
        """While two C{lock -n=2} commands run, a third times out. Another one succeeds once the holders end."""
        script = f"echo BEGIN; {UNTIL_GO}"
        for _ in range(2):
            self.lock("-n=2", "jobs", script).wait_for("BEGIN")
        third = self.lock("-n=2", "-timeout=100ms", "jobs", "echo NEVER")
        self.assertEqual(third.wait(), 1)
        (self.directory / "go").touch()
        last = self.lock("-n=2", "jobs", "true")
        self.assertEqual(last.wait(), 0, last.output)

    def test_programs(self) -> None:
        """
        C{lock} reports how its program ended. A failing program gives exit status 2 with C{-child-exit-code}, and 0
        without it.
        """
        for words, status, text in (
            (("jobs", "exit 3"), 0, "Error running handler: exit status 3"),
            (("-child-exit-code", "jobs", "exit 3"), 2, "Error running handler: exit status 3"),
            (("-child-exit-code", "jobs", "true"), 0, "Child terminated, releasing lock"),
            (
                ("-child-exit-code", "-shell=false", "jobs", "there-is-no-such-program"),
                2,
                'Error starting handler: exec: "there-is-no-such-program": executable file not found in $PATH',
            ),
        ):
            process = self.lock(*words)
            self.assertEqual(process.wait(), status, process.output)
            self.assertIn(text, process.lines)
            self.gone()

    def test_lost(self) -> None:
        """If the lock is lost, the program is terminated."""
        process = self.lock("jobs", f"trap 'echo TOLD; exit' TERM; echo BEGIN; {FOR_EVER}")
        process.wait_for("BEGIN")
        session = self.ask("GET", "/v1/kv/jobs/.lock").json()[0]["Session"]
        self.ask("PUT", f"/v1/session/destroy/{session}")
        self.assertEqual(process.wait(), 1, process.output)
        self.assertIn("Lock lost, killing child", process.lines)
        self.assertIn("TOLD", process.lines)
        self.gone()

    def test_hangingAgent(self) -> None:
        """
        If the agent stops answering session renewals, C{lock} sends its program SIGTERM and ends with status 1, both
        for a lock and for a semaphore.
        """
        child = f"trap 'echo TOLD; exit' TERM; echo BEGIN; {FOR_EVER}"
        processes = [self.lock(f"-n={n}", f"jobs{n}", child) for n in (1, 2)]
        for process in processes:
            process.wait_for("BEGIN")
        self.agent.signal(signal.SIGSTOP)
        self.addCleanup(self.agent.signal, signal.SIGCONT)
        for process in processes:
            self.assertEqual(process.wait(), 1, process.output)
            self.assertIn("TOLD", process.lines)
            self.assertIn("was not renewed in time", process.output)

    def test_signals(self) -> None:
        """At SIGTERM, C{lock -child-exit-code} terminates its program, releases the lock, and ends with status 2."""
        process = self.lock("-child-exit-code", "jobs", f"trap 'echo TOLD; exit' TERM; echo BEGIN; {FOR_EVER}")
        process.wait_for("BEGIN")
        process.signal(signal.SIGTERM)
        self.assertEqual(process.wait(), 2, process.output)
        self.assertIn("TOLD", process.lines)
        self.gone()

    def test_wholeGroup(self) -> None:
        """All processes of the program have ended before the lock is released, for any signal."""
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
            process = self.lock("jobs", WORK)
            process.wait_for("BEGIN")
            process.signal(number)
            self.assertEqual(process.wait(), 0, process.output)
            self.assertFalse(self.works(), number)
            self.gone()

    def test_killed(self) -> None:
        """When the command itself is killed, the program ends long before the session does."""
        process = self.lock("jobs", WORK)
        process.wait_for("BEGIN")
        process.signal(signal.SIGKILL)
        process.wait()
        until(lambda: not self.works(), lambda: "the program still runs")
        self.assertEqual(self.ask("GET", "/v1/kv/jobs/.lock").status, 200)

    def works(self) -> bool:
        """Does what L{WORK} started still run?"""
        with (self.directory / "held").open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    def test_waiting(self) -> None:
        """
        A C{lock} command that is still waiting for the lock ends with status 1 at SIGTERM, and leaves no session
        behind.
        """
        holder = self.lock("jobs", f"echo BEGIN; {UNTIL_GO}")
        holder.wait_for("BEGIN")
        waiting = self.lock("jobs", "true")
        waiting.wait_for("Attempting lock acquisition")
        waiting.signal(signal.SIGTERM)
        self.assertEqual(waiting.wait(), 1, waiting.output)
        (self.directory / "go").touch()
        self.assertEqual(holder.wait(), 0)
        self.gone()
