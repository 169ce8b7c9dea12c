"""A machine whose agent is replaced by one of another program, as in C{docs/migrating.md}."""

import json
from base64 import b64encode
from pathlib import Path
from typing import Any

from tests.cli.invoking import invoke
from tests.real.cluster import PATIENT
from tests.real.process import COMMAND, PATIENT_GOSSIP, Process, ProcessTestCase, fetch

Program = tuple[str, ...]

TXCONSUL: Program = COMMAND
TOKEN = "11111111-2222-3333-4444-555555555555"
OLD_KEY, NEW_KEY = (b64encode(letter * 32).decode() for letter in (b"a", b"b"))
CONFIGURATION = {
    "encrypt": OLD_KEY,
    "acl": {
        "enabled": True,
        "default_policy": "deny",
        "enable_token_persistence": True,
        "tokens": {"initial_management": TOKEN},
    },
    "retry_interval": "1s",
    "autopilot": {"server_stabilization_time": "1s"},
    "performance": {**PATIENT["performance"], "raft_multiplier": 2, "leave_drain_time": "5s"},
    **PATIENT_GOSSIP,
    "ports": {"dns": -1, "grpc_tls": -1},
    "disable_update_check": True,
}


class Node:
    """A machine with its own address, on which one agent runs after the other."""

    def __init__(self, case: ProcessTestCase, name: str, **settings: Any) -> None:
        self.name = name
        self.host = case.own_address()[0]
        self.settings = {
            **CONFIGURATION,
            "node_name": name,
            "bind_addr": self.host,
            "client_addr": self.host,
        } | settings
        self.data = case.directory / f"{name}-{self.host}"
        self._case = case

    def start(self, program: Program) -> None:
        """Start an agent."""
        self.program = program
        path = Path(f"{self.data}.json")
        path.write_text(json.dumps(self.settings))
        self.process = self._case.run_program(*program, "agent", f"-config-file={path}", f"-data-dir={self.data}")

    def replace(self, program: Program) -> None:
        """Start another agent with the files of the one that has ended."""
        new = Path(f"{self.data}-next")
        self.copy_files(new)
        self.data = new
        self.start(program)

    def copy_files(self, new: Path) -> None:
        """Wait until the agent has ended, and copy its files."""
        self.process.wait()
        outcome = invoke("migrate", "copy", str(self.data), str(new))
        self._case.assertEqual(outcome.status, 0, outcome.err)

    def start_command(self, *words: str) -> Process:
        """Start a command of the agent's program."""
        variables = {"CONSUL_HTTP_ADDR": f"{self.host}:8500", "CONSUL_HTTP_TOKEN": TOKEN}
        return self._case.run_program(*self.program, *words, env=variables)

    def run(self, *words: str) -> None:
        """Run a command, which must succeed."""
        process = self.start_command(*words)
        self._case.assertEqual(process.wait(), 0, process.output)

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Return the JSON of the response, True for an empty one, and None for a failure."""
        data = None if body is None else json.dumps(body)
        try:
            response = fetch(self.host, 8500, method, f"/v1/{path}", data, headers={"X-Consul-Token": TOKEN})
        except OSError:
            return None
        return None if response.status != 200 else json.loads(response.body or "true")

    def put(self, path: str, body: Any) -> None:
        """Repeat a write until it succeeds."""
        self._case.comes(lambda: self.request("PUT", path, body) is not None, True)
