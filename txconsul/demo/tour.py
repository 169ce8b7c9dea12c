"""The tour: ordinary commands that show the design, each with a check of its output."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Callable

from txconsul.demo.cluster import DemoCluster
from txconsul.testing.process_cluster import ProcessAgent
from txconsul.testing.supervisor import WAIT_SECONDS, ClusterError, child_environment


class Tour:
    """Goes through a new demo of the default size. A step that fails raises L{ClusterError}."""

    def __init__(self, demo: DemoCluster, show: Callable[[str], object]) -> None:
        self._demo = demo
        self._show = show
        self._environment = child_environment()

    def run(self) -> None:
        """Show and check all steps."""
        steps = {
            "Gossip finds the servers, in this datacenter and in the other.": self._gossip,
            "A follower forwards a write to the leader.": self._forwarding,
            "The leader is killed. The others elect a new one, which has the data.": self._election,
            "Each datacenter has its own keys, and can read those of the other.": self._remote_read,
            "web reaches db by mutual TLS. When db fails, web uses that of dc2.": self._failover,
            "The link between the datacenters is cut. Both keep working.": self._cut,
            "All servers stop. The services still connect, with cached certificates.": self._outage,
            "The doctor names the cause.": self._doctor,
            "The servers return, with their data.": self._recovery,
        }
        self._show("\nA command that depends on a change is repeated until that has happened. You see its last output.")
        for number, (title, step) in enumerate(steps.items(), 1):
            self._show(f"\n== {number}. {title}\n")
            step()
        self._show(f'\nAll {len(steps)} steps passed. To try them yourself, run "txconsul demo".')

    def _gossip(self) -> None:
        self._use(self._demo["dc1-client1"])
        self._expect("members", r"(.* alive +server .*\n){3}")
        self._use(self._demo["dc1-server1"])
        self._expect("members -wan", r"(.* alive +server .*\n){6}")

    def _forwarding(self) -> None:
        follower = self._expect("operator raft list-peers", r"^(\S+) .* follower ")[1]
        self._use(self._demo[follower])
        self._expect("kv put colour blue", "^Success")

    def _election(self) -> None:
        self._use(self._demo["dc1-client1"])
        killed = self._change("kill leader").split()[-1]
        self._expect("operator raft list-peers", rf"^(?!{killed} ).* leader ")
        self._expect("kv get colour", "^blue$")
        self._change(f"start {killed}")

    def _remote_read(self) -> None:
        self._use(self._demo["dc2-client1"])
        self._expect("kv get colour", "No key exists", status=1)
        self._expect("kv get -datacenter=dc1 colour", "^blue$")

    def _failover(self) -> None:
        self._expect("intention check web db", "^Allowed")
        self._expect_web("dc1-db")
        self._change("kill dc1-db")
        self._expect_web("dc2-db")
        self._change("start dc1-db")
        self._expect_web("dc1-db")

    def _cut(self) -> None:
        self._change("cut dc1 dc2")
        self._expect("kv get -datacenter=dc1 colour", "Remote DC|No path to datacenter|the link is cut", status=1)
        self._expect("kv put colour green", "^Success")
        self._use(self._demo["dc1-client1"])
        self._expect("kv put colour red", "^Success")
        self._change("heal")
        self._expect("kv get -datacenter=dc2 colour", "^green$")

    def _outage(self) -> None:
        self._expect_web("dc1-db")
        self._change("kill dc1 dc2")
        self._expect_web("dc[12]-db")  # the instance that was last known to be healthy

    def _doctor(self) -> None:
        self._expect("doctor", r"\[no-servers\]", status=2)

    def _recovery(self) -> None:
        self._change("start dc1")
        self._expect("kv get colour", "^red$")

    def _use(self, agent: ProcessAgent) -> None:
        self._show(f'$ eval "$(txconsul demo env {agent.name})"')
        self._environment.update(self._demo.variables(agent))

    def _change(self, command: str) -> str:
        """Run a subcommand of the demo once, and return its output."""
        self._show(f"$ txconsul demo {command}")
        output = self._output(f"demo {command}", 0)
        self._show(output.rstrip())
        return output

    def _expect(self, command: str, pattern: str, status: int = 0) -> re.Match[str]:
        self._show(f"$ txconsul {command}")
        return self._repeat(lambda: self._output(command, status), pattern)

    def _expect_web(self, instance: str) -> None:
        self._show("GET $DEMO_WEB")
        self._repeat(self._demo.ask_web, f"reached {instance}$")

    def _repeat(self, read: Callable[[], str], pattern: str) -> re.Match[str]:
        """Read an output until it matches, and show it."""

        def attempt() -> re.Match[str]:
            if match := re.search(pattern, output := read(), re.MULTILINE):
                return match
            raise ClusterError(f"the output was:\n{output}")

        match = self._demo.supervisor.wait(f"output that matches {pattern!r}", attempt)
        self._show(match.string.rstrip())
        return match

    def _output(self, command: str, status: int) -> str:
        """Run a command that must end with this status, and return its output."""
        try:
            result = subprocess.run(
                [sys.executable, "-P", "-m", "txconsul", *command.split()],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=2 * WAIT_SECONDS,  # a subcommand that gives up has the better message
            )
        except subprocess.TimeoutExpired:
            raise ClusterError(f"txconsul {command} did not end") from None
        output = result.stdout.decode(errors="replace")
        if result.returncode != status:
            raise ClusterError(f"txconsul {command} ended with status {result.returncode}, not {status}:\n{output}")
        return output
