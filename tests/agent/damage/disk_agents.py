"""Agents of an in-memory cluster whose data directories and start inputs are real files."""

import os
from contextlib import ExitStack
from pathlib import Path
from random import Random
from types import MappingProxyType
from unittest.mock import patch

from twisted.python.failure import Failure

from txconsul.agent.environment import Environment
from txconsul.agent.server import stores
from txconsul.assembly.startup import open_agent
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.configuration import HostInfo, agent_flags, load
from txconsul.errors import TxconsulError
from txconsul.net.http_client.client import request
from txconsul.net.memory import MemoryNetwork
from txconsul.storage.disk_thread import Inline
from txconsul.storage.file_system import Files
from txconsul.testing.clock import ProcessClock
from txconsul.testing.memory_agent import FILES, MemoryAgent


def without_threads() -> ExitStack:
    """Return a context in which the stores work at once, and sync nothing. No power fails in these tests."""
    stack = ExitStack()
    stack.enter_context(patch.object(stores, "DiskThread", lambda reactor, name: Inline()))
    stack.enter_context(patch.object(Files, "sync_directory", lambda self, path: None))
    for name in ("fsync", "fdatasync"):
        if hasattr(os, name):
            stack.enter_context(patch.object(os, name, lambda descriptor: None))
    return stack


class DiskAgent(MemoryAgent):
    """
    An agent that starts as C{txconsul agent -data-dir FOLDER/data -config-dir FOLDER/inputs/config} does.

    @ivar variables: its environment.
    """

    def __init__(self, cluster, name, address, folder: Path, *, server: bool, datacenter: str):
        super().__init__(cluster, name, address, "", {"server": server, "datacenter": datacenter})
        self.folder, self.data, self.inputs = folder, folder / "data", folder / "inputs"
        self.flags = ["-bind", address, "-data-dir", str(self.data), "-config-dir", str(self.inputs / "config")]
        self.variables = {}

    def _load_configuration(self, received=MappingProxyType({})):
        host = HostInfo(lambda: self.name, lambda: (), lambda: FILES, self.variables)
        return validate_configuration(load(agent_flags(self.flags), host=host, received=received, for_start=True), None)

    def start(self):
        """Start the agent. If it refuses, C{failure} has the reason, at once or after some time."""
        self.runs += 1
        self.failure = None
        self._clock = clock = ProcessClock(self._cluster.clock)
        self._network = network = self._cluster.wire.host(self.name, self.address, clock=clock)
        environment = Environment(
            Random(f"{self._cluster.seed} {self.name} {self.runs}"),
            self._wall_ns,
            self.name,
            begin=lambda: FILES,
            notify=lambda state: None,
            environment=self.variables,
        )
        read = self._load_configuration
        try:
            self._service = open_agent(read(), clock, network, environment, self._fail, self.stop, self._on_made, read)
        except TxconsulError, OSError:
            self.failure = Failure()
            network.kill(False)
        else:
            self._service.startService()

    def _fail(self, reason):
        if self.failure is None:
            self.failure = reason
            self._cluster.clock.callLater(0, self.stop)

    def request(self, method, target, body=b"", headers=None):
        program = MemoryNetwork(self._cluster.wire, self.name, [self.address], self._cluster.clock, lambda: False)
        return request(program, "tcp:127.0.0.1:8500", method, target, body, headers)

    def call(self, method, path, body=b"", token=""):
        """Send a request to a path below C{/v1/}, and return the response."""
        return self.ask(method, f"/v1/{path}", body, {"X-Consul-Token": token})

    def do(self, method, path, body=b"", token=""):
        """Repeat a request until it succeeds, and return its JSON."""
        responses = []

        def succeeds():
            if self.failure is not None:
                self.failure.raiseException()
            if self.agent is not None and self.agent.listening.called:
                responses.append(self.call(method, path, body, token))
            return bool(responses) and responses[-1].status == 200

        try:
            self._cluster.until(succeeds, 90)
        except TimeoutError:
            raise AssertionError(f"{self.name}: {method} {path}: {responses and responses[-1].text}") from None
        return responses[-1].json() if responses[-1].body[:1] in (b"{", b"[") else None

    @property
    def warnings(self):
        """The codes of what it warns of."""
        return self.agent._basic.warnings.codes
