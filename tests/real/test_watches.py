"""
Watches as processes: those of an agent's configuration over a restart and a reload, and the command over a lost agent;
and the command that shows a log.
"""

import json
import signal
import sys
from pathlib import Path
from typing import Any

from tests.real.process import Process, ProcessTestCase, until

#: A handler that writes a line when it is done, so that it can be waited for.
HANDLER = "read line; echo TOLD $CONSUL_INDEX $line"


class AgentWatchTests(ProcessTestCase):
    """The key C{watches}."""

    def watches(self, *keys: str) -> list[dict[str, Any]]:
        """One watch for each key, whose handler prints the data, and appends it to a file with the key's name."""
        script = "read line; echo $line | tee -a {}"
        return [
            {"type": "key", "key": key, "args": ["/bin/sh", "-c", script.format(self.directory / key)]} for key in keys
        ]

    def test_restart(self) -> None:
        """The handler gets each change once, and the present value after a restart."""
        process = self.started(watches=self.watches("a"), log_level="debug")
        process.wait_for("output=null")
        self.put("a", b"1")
        process.wait_for("output=.*MQ==")
        self.stopped(process)
        process = self.started(watches=self.watches("a"), log_level="debug")
        process.wait_for("output=.*MQ==")
        self.put("a", b"2")
        process.wait_for("output=.*Mg==")
        lines = (self.directory / "a").read_text().splitlines()
        values = [json.loads(line) and json.loads(line)["Value"] for line in lines]
        self.assertEqual(values, [None, "MQ==", "MQ==", "Mg=="])
        self.stopped(process)

    def test_reload(self) -> None:
        """
        A reload starts a new watch without running the handler of an unchanged one again. A reload with an invalid
        watch is refused, and the earlier watches go on.
        """
        process = self.started(watches=self.watches("a"), log_level="debug")
        process.wait_for("output=null")
        self.configuration(watches=self.watches("a", "b"), log_level="debug")
        process.signal(signal.SIGHUP)
        process.wait_for("/b output=null")
        self.assertEqual((self.directory / "a").read_text(), "null\n")
        self.configuration(watches=[{"type": "key"}])
        process.signal(signal.SIGHUP)
        process.wait_for("The configuration cannot be used.*Must specify a single key to watch")
        self.put("b", b"1")
        process.wait_for("/b output=.*MQ==")
        self.stopped(process)

    def test_mistake(self) -> None:
        """A watch without a handler in the configuration ends the agent's start with status 1 and an error message."""
        process = self.run_agent("-config-file", self.configuration(watches=[{"type": "nodes"}]))
        self.assertEqual(process.wait(), 1)
        self.assertIn("==> Must define a watch handler", process.output)


class CommandTests(ProcessTestCase):
    """C{txconsul watch}."""

    def watch(self, *words: str) -> Process:
        """The command, with the agent's address in its environment."""
        address = f"unix://{self.socket_path}"
        arguments = (sys.executable, "-m", "txconsul", "watch", *words)
        return self.run_program(*arguments, env={"CONSUL_HTTP_ADDR": address, "SHELL": "/bin/sh"})

    def test_signals(self) -> None:
        """Each change runs the program. Either signal ends the command with status 0."""
        self.started()
        for number, key in ((signal.SIGINT, "a"), (signal.SIGTERM, "b")):
            process = self.watch("-type=key", f"-key={key}", HANDLER)
            process.wait_for("TOLD [0-9]+ null")
            self.put(key, b"1")
            process.wait_for(f'TOLD [0-9]+ {{"Key":"{key}",.*"Value":"MQ=="')
            process.signal(number)
            self.assertEqual(process.wait(), 0, process.output)
            self.assertNotIn("Traceback", process.output)

    def test_signalGoesOn(self) -> None:
        """C{watch} passes SIGTERM on to a handler that is running, and ends with status 0."""
        self.started()
        process = self.watch(
            "-type=nodes", "trap 'echo GOT IT; exit' TERM; echo READY; while kill -0 $PPID; do sleep 0.1; done"
        )
        process.wait_for("READY")
        process.signal(signal.SIGTERM)
        process.wait_for("GOT IT")
        self.assertEqual(process.wait(), 0)

    def test_lostAgent(self) -> None:
        """The watch reconnects to a restarted agent, and does not repeat unchanged values."""
        agent = self.started()
        self.put("a", b"1")
        process = self.watch("-type=key", "-key=a", HANDLER)
        process.wait_for("TOLD")
        self.stopped(agent)
        process.wait_for(r"\[ERROR\] watch: Watch errored: type=key error=.* retry=5s")
        agent = self.run_agent("-config-file", self.configuration())
        self.wait_until_it_serves(agent)
        self.put("a", b"2")
        process.wait_for('TOLD .*"Value":"Mg=="')
        self.assertEqual(sum("TOLD" in line for line in process.lines), 2)
        process.signal(signal.SIGTERM)
        self.assertEqual(process.wait(), 0)

    def test_cursor(self) -> None:
        """With a cursor, the next run reports only what is new."""
        self.started()
        words = ["-type=key", "-key=a", "-cursor-file=cursor"]
        first = self.watch(*words)
        self.assertEqual((first.wait(), first.output), (0, "null"))
        second = self.watch(*words)
        self.put("a", b"1")
        self.assertEqual(second.wait(), 0)
        self.assertEqual(json.loads(second.output)["Value"], "MQ==")
        self.assertTrue(Path(self.directory / "cursor").is_file())


class MonitorTests(ProcessTestCase):
    """C{txconsul monitor}."""

    def monitor(self, agent: Process) -> Process:
        """Start the command, and reload the agent until the command prints a line about it."""
        arguments = (sys.executable, "-m", "txconsul", "monitor", "-log-level=debug")
        process = self.run_program(*arguments, env={"CONSUL_HTTP_ADDR": f"unix://{self.socket_path}"})
        until(lambda: agent.signal(signal.SIGHUP) or process.lines, lambda: agent.output)
        return process

    def test_signal(self) -> None:
        """The command prints the agent's log until a signal, which ends it with status 0."""
        agent = self.started()
        process = self.monitor(agent)
        process.wait_for("The configuration was read again")
        process.signal(signal.SIGINT)
        self.assertEqual(process.wait(), 0, process.output)

    def test_agentEnds(self) -> None:
        """When the agent ends, the command reports it, with status 1."""
        agent = self.started()
        process = self.monitor(agent)
        self.stopped(agent)
        self.assertEqual(process.wait(), 1)
        self.assertIn("Remote side ended the monitor!", process.output)
