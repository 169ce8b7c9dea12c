"""A machine whose agent has a real data directory, and the network in which addresses and names are reused."""

import json
from collections.abc import Callable, Mapping
from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from simulation.ordinary.disks import SimulatedDisks
from txconsul.agent.environment import Environment
from txconsul.agent.unsupported_settings import check
from txconsul.assembly.startup import open_agent
from txconsul.configuration import AgentConfiguration, HostInfo, agent_flags, load
from txconsul.errors import TxconsulError
from txconsul.net.http_client.client import request
from txconsul.net.http_client.http1 import Response
from txconsul.net.memory import MemoryNetwork, Wire
from txconsul.testing.clock import ProcessClock
from txconsul.testing.memory_agent import FILES, Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster


class WireWithNames(Wire):
    """@ivar names: DNS names, each with a function that returns its present addresses."""

    def __init__(self, cluster: MemoryCluster) -> None:
        super().__init__(cluster.clock, Random(f"{cluster.seed} wire"))
        self.names: dict[str, Callable[[], list[str]]] = {}

    def addresses_of(self, name: str) -> list[str]:
        """Return the addresses of a DNS name or of a host."""
        return self.names[name]() if name in self.names else super().addresses_of(name)

    def release(self, address: str) -> None:
        """Take an address from its host, so that another one can get it."""
        self._addresses.pop(address, None)


class OrdinaryMachine(MemoryAgent):
    """
    Its agent starts as a process does, with all checks of its data directory.

    @ivar name: of the host. No other machine ever has it; the node's name may be reused.
    @ivar directory: the data directory.
    @ivar programs: the network of the other programs on this machine.
    """

    def __init__(
        self, cluster: MemoryCluster, disks: SimulatedDisks, name: str, address: str, configuration: Mapping[str, Any]
    ) -> None:
        super().__init__(cluster, name, address, "", configuration)
        self.directory = disks.root / name
        self.programs = MemoryNetwork(cluster.wire, name, ["127.0.0.1"], cluster.clock, lambda: False)
        self._disks = disks

    def __str__(self) -> str:
        return f"{self.node_name} ({self.name}, {self.address})"

    def start(self, address: str | None = None) -> None:
        """Start the process. If it refuses to start, C{failure} has the reason."""
        self.address = address or self.address
        self.runs += 1
        self.failure = None
        self._clock = clock = ProcessClock(self._cluster.clock)
        self._network = self._cluster.wire.host(self.name, self.address, clock=clock, paused=lambda: clock.paused)
        environment = Environment(
            random=Random(f"{self._cluster.seed} {self.name} {self.runs}"),
            wall_ns=self._wall_ns,
            hostname=self.name,
            begin=lambda: FILES,
            notify=lambda state: None,
            environment=self._variables,
        )
        read = self._load_configuration
        try:
            self._service = open_agent(
                read(),
                clock,  # type: ignore[arg-type]  # without threads, only the time is used
                self._network,
                environment,
                self._on_failure,
                self.stop,
                self._on_made,
                read,
            )
        except TxconsulError:
            self.failure = Failure()
            self._network.kill()
            self._disks.release(self.directory)
        else:
            self._service.startService()

    def kill(self, silent: bool = False, *, loses: Random | None = None) -> None:
        """Kill the process. All that it has written stays."""
        super().kill(silent)
        self._disks.release(self.directory)

    def stored_id(self) -> str:
        """Return the node's ID; empty if it has none yet."""
        path = self.directory / "node-id"
        return path.read_text().strip() if path.exists() else ""

    def request(
        self, method: str, target: str, body: Body = b"", headers: Mapping[str, str] | None = None
    ) -> Deferred[Response]:
        """Send an HTTP request from this machine to its agent."""
        return request(self.programs, "tcp:127.0.0.1:8500", method, target, body, headers)

    def _load_configuration(self, received: Mapping[str, object] = {}) -> AgentConfiguration:
        keys = {"bind_addr": self.address, "data_dir": str(self.directory), **self.configuration}
        host = HostInfo(
            hostname=lambda: self.name, interfaces=lambda: (), descriptors=lambda: FILES, environment=self._variables
        )
        return check(load(agent_flags([]), host=host, received=received, settings=json.dumps(keys)))
