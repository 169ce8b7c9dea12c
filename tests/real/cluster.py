"""
A datacenter of agents as processes: servers and clients, each with a loopback address of its own and Consul's ports
there.
"""

import json
import re
import signal
from functools import partial
from pathlib import Path
from typing import Any

from tests.real.process import (
    AGENT,
    DEADLINE_SECONDS,
    PATIENT_GOSSIP,
    Answer,
    Process,
    environment,
    fetch,
    own_address,
    until,
)

#: Of the HTTP API, everywhere.
HTTP_PORT = 8500

#: For tests that need elections, but no failures of their own making. If a server gets no CPU for some seconds, the
#: others elect a new leader, and requests wait for it.
PATIENT = {**PATIENT_GOSSIP, "performance": {"raft_multiplier": 1, "rpc_hold_timeout": "40s"}}

_LEADS = re.compile(r"leading in term (\d+)")


class ClusterAgent:
    """
    One agent, which can be killed, and restarted with its data.

    @ivar name: the name of its node.
    @ivar host: its address.
    @ivar process: its newest process, if any.
    @ivar paused: whether it is suspended.
    """

    def __init__(self, name: str, host: str, directory: Path, configuration: dict[str, Any]) -> None:
        """@param configuration: keys as in a file."""
        self.name = name
        self.host = host
        self.is_server = bool(configuration.get("server"))
        self.process: Process | None = None
        self.paused = False
        self._earlier: list[str] = []
        self._directory = directory
        self._file = directory / f"{name}.json"
        self._file.write_text(json.dumps(configuration))

    @property
    def is_up(self) -> bool:
        """Whether its process runs."""
        return self.process is not None and self.process.popen.poll() is None

    @property
    def lines(self) -> list[str]:
        """The output of all its processes."""
        return self._earlier + (self.process.lines if self.process is not None else [])

    def start(self) -> None:
        """Start it, if it does not run, and do not wait for anything."""
        if not self.is_up:
            self._earlier = self.lines
            self.process = Process(
                (*AGENT, "-config-file", str(self._file)), cwd=str(self._directory), env=environment()
            )

    def kill(self) -> None:
        """SIGKILL: end the process at once, also a suspended one."""
        self.paused = False
        if self.process is not None:
            self.process.kill()

    def pause(self) -> None:
        """SIGSTOP: suspend the process, which does not notice it."""
        if self.is_up:
            self.paused = True
            self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        """SIGCONT: resume the process."""
        if self.paused:
            self.paused = False
            self._signal(signal.SIGCONT)

    def end(self) -> None:
        """SIGTERM: ask the process to end, without waiting."""
        if self.is_up:
            self._signal(signal.SIGTERM)

    def _signal(self, number: int) -> None:
        assert self.process is not None
        self.process.signal(number)

    def ask(self, method: str, path: str, body: bytes | str | None = None, timeout: float = DEADLINE_SECONDS) -> Answer:
        """Send one request on its own connection."""
        return fetch(self.host, HTTP_PORT, method, path, body, timeout)


class Cluster:
    """
    Some servers with C{bootstrap_expect}, and client agents.

    @ivar agents: all of them.
    """

    def __init__(self, directory: Path, servers: int = 3, clients: int = 0, **configuration: Any) -> None:
        """
        @param directory: for their data and configurations.
        @param configuration: keys as in a file, for all.
        """
        hosts = [own_address()[0] for _ in range(servers + clients)]
        common = {"retry_join": hosts[:servers], "retry_interval": "200ms", "datacenter": "dc1", **configuration}
        self._directory = directory
        self.agents: list[ClusterAgent] = []
        for number, host in enumerate(hosts):
            is_server = number < servers
            name = f"server{number + 1}" if is_server else f"client{number + 1 - servers}"
            own = {
                "node_name": name,
                "data_dir": str(directory / name),
                "bind_addr": host,
                "client_addr": host,
                **({"server": True, "bootstrap_expect": servers} if is_server else {}),
            }
            self.agents.append(ClusterAgent(name, host, directory, {**common, **own}))

    @property
    def servers(self) -> list[ClusterAgent]:
        """The server agents."""
        return [agent for agent in self.agents if agent.is_server]

    def start(self) -> None:
        """Start the agents that do not run."""
        for agent in self.agents:
            agent.start()

    def wait(self) -> None:
        """Wait until every running agent answers consistent reads."""
        for agent in self.agents:
            until(partial(self._answers, agent), partial(self._complaint, agent))

    @staticmethod
    def _answers(agent: ClusterAgent) -> bool:
        return not agent.is_up or agent.ask("GET", "/v1/kv/is-there-anybody?consistent").status == 404

    @staticmethod
    def _complaint(agent: ClusterAgent) -> str:
        return f"{agent.name} finds no leader:\n{agent.process.output}"

    def leader(self) -> ClusterAgent | None:
        """The running server that logged last that it became the leader. This may be outdated."""
        newest, leader = 0, None
        for agent in self.servers:
            for line in reversed(agent.process.lines if agent.is_up else ()):
                if found := _LEADS.search(line):
                    if int(found[1]) > newest:
                        newest, leader = int(found[1]), agent
                    break
        return leader

    def wait_for_leader(self) -> ClusterAgent:
        """Return L{leader} once there is one. A line of a log can arrive later than a response."""
        return until(self.leader, lambda: "there is no leader")

    def write_logs(self) -> None:
        """Write the output of each agent to a file with its name."""
        for agent in self.agents:
            (self._directory / f"{agent.name}.log").write_text("\n".join(agent.lines) + "\n")

    def stop(self) -> None:
        """Kill all."""
        for agent in self.agents:
            agent.kill()
