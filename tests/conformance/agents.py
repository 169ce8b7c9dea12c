"""The agents of a scenario, as processes of txconsul or Consul."""

import json
import os
import socket
import subprocess
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPMessage
from itertools import count
from pathlib import Path
from typing import Any

from tests.conformance.scenario import Scenario, ScenarioError, fill

HOST = "127.0.0.1"
OPTIONAL_PORTS = ("grpc_tls", "https")
PORTS = ("http", "dns", "serf_lan", "serf_wan", "server", "grpc", *OPTIONAL_PORTS)
START_SECONDS = 40
STOP_SECONDS = 10
PAUSE_SECONDS = 0.1
DEFAULTS = {
    "datacenter": "dc1",
    "server": True,
    "bind_addr": HOST,
    "client_addr": HOST,
    "log_level": "warn",
    "disable_update_check": True,
    "performance": {"raft_multiplier": 1},
    "limits": {"http_max_conns_per_client": 2000, "rpc_max_conns_per_client": 2000},
}
ENVIRONMENT = {
    # The token and the addresses of the user's own cluster must not reach a command.
    **{name: value for name, value in os.environ.items() if not name.startswith("CONSUL_")},
    "CHECKPOINT_DISABLE": "1",
    # Hundreds of agents are started: they are forks of a process that has loaded all modules.
    "TXCONSUL_KEEP_LOADED": "30",
}
#: Below the ports that the system gives to other sockets while an agent starts. Each run begins at another position.
_PORT_RANGE = range(23000, 32768)
_port_positions = count(os.getpid() * 1009)


@dataclass(frozen=True)
class Program:
    """The path of txconsul or Consul, and more flags for its agents."""

    path: str
    agent_flags: tuple[str, ...] = ()


class ScenarioAgent:
    """An agent that can be started, asked and stopped."""

    def __init__(self, name: str, settings: dict[str, Any], program: Program, folder: Path) -> None:
        self.ports: dict[str, int] = settings["ports"]
        self._name = name
        self._settings = settings
        self._program = program
        self._folder = folder
        self._log = folder / f"{name}.log"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the process."""
        path = self._folder / f"{self._name}.json"
        path.write_text(json.dumps(self._settings, indent=1))
        command = [self._program.path, "agent", "-config-file", path, *self._program.agent_flags]
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self._folder, env=ENVIRONMENT)

    def wait_until_ready(self) -> None:
        """Wait until the agent knows a leader and is in the catalog, or raise L{ScenarioError}."""
        deadline = time.monotonic() + START_SECONDS
        while (status := self._process.poll()) is None and time.monotonic() < deadline:
            with suppress(OSError, ValueError, HTTPException):
                if self._is_ready():
                    return
            time.sleep(PAUSE_SECONDS)
        cause = f"is not ready after {START_SECONDS} s" if status is None else f"ended with status {status}"
        raise ScenarioError(f"the agent {self._name} {cause}: {self._log.read_text(errors='replace')[-600:]}")

    def _is_ready(self) -> bool:
        status, _, body = self.request("GET", "/v1/status/leader", None, {}, 2)
        if status != 200 or not json.loads(body):
            return False
        status, _, body = self.request("GET", f"/v1/health/node/{self._settings['node_name']}", None, {}, 2)
        is_hidden = self._settings.get("acl", {}).get("default_policy") == "deny"
        return status == 403 or (status == 200 and bool(json.loads(body) or is_hidden))

    def request(
        self, method: str, path: str, body: bytes | None, headers: dict[str, str], seconds: float
    ) -> tuple[int, HTTPMessage, bytes]:
        """Send an HTTP request, and return the status, the headers and the body of its response."""
        with closing(HTTPConnection(HOST, self.ports["http"], timeout=seconds)) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.headers, response.read()

    def stop(self, kill: bool) -> None:
        """End the process if it runs. Without C{kill}, it gets some time to stop by itself."""
        if self._process is None:
            return
        if not kill:
            self._process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(STOP_SECONDS)
        self._process.kill()
        self._process.wait()


def make_agents(scenario: Scenario, program: Program, folder: Path) -> dict[str, ScenarioAgent]:
    """Return the agents of a scenario with their ports, without starting them."""
    ports = {f"{agent}.{port}": _free_port() for agent in scenario.agents for port in PORTS}
    return {
        name: ScenarioAgent(name, _settings(name, fill(given, ports), ports, folder), program, folder)
        for name, given in scenario.agents.items()
    }


def _settings(name: str, given: dict[str, Any], free: dict[str, int], folder: Path) -> dict[str, Any]:
    settings = _merged({"node_name": name, "data_dir": str(folder / name), **DEFAULTS}, given)
    settings.pop("_delayed", None)
    if settings["server"]:
        settings.setdefault("bootstrap_expect", 1)
    else:
        settings.pop("bootstrap_expect", None)
    ports = dict.fromkeys(OPTIONAL_PORTS, -1) | (given.get("ports") or {})
    settings["ports"] = ports | {port: free[f"{name}.{port}"] for port in PORTS if ports.get(port) != -1}
    return settings


def _merged(default: Any, given: Any) -> Any:
    if isinstance(default, dict) and isinstance(given, dict):
        return default | {key: _merged(default.get(key), value) for key, value in given.items()}
    return given


def _free_port() -> int:
    """Return the next port that is free for TCP and UDP."""
    for _ in _PORT_RANGE:
        port = _PORT_RANGE[next(_port_positions) % len(_PORT_RANGE)]
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, suppress(OSError):
            tcp.bind((HOST, port))
            udp.bind((HOST, port))
            return port
    raise ScenarioError(f"no port in {_PORT_RANGE} is free")
