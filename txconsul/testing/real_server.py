"""A server on real ports of this machine, for tests of programs that cannot use the simulated network."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import msgspec
from twisted.internet.defer import CancelledError, Deferred, gatherResults, succeed
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.agent.environment import this_process
from txconsul.agent.lifecycle.agent import Agent
from txconsul.agent.server.stores import volatile
from txconsul.agent.unsupported_settings import check
from txconsul.assembly.features import FEATURES
from txconsul.configuration import AgentConfiguration, ConfigurationError, agent_flags, load
from txconsul.net.http_client.client import request
from txconsul.net.http_client.http1 import Response
from txconsul.records.raft.log import Configuration as Group
from txconsul.records.raft.log import Server, Suffrage
from txconsul.state.machine import StateMachine
from txconsul.storage.memory import MemoryDisk, MemorySnapshotStore
from txconsul.system.reactor_types import IReactor
from txconsul.system.scheduling.flat_lock import FlatLock
from txconsul.testing.free_ports import LOOPBACK, FreePorts
from txconsul.testing.memory_agent import Body

__all__ = ["TestServer"]

_HTTP, _DNS, _SERVER, _GOSSIP = 8500, 8600, 8300, 8301
#: The limit of open files that the server gets. It must not change the limit of the test's process.
_FILES = 1024
#: A reset waits so often and so long for unfinished requests. Counting gives the server its turns on a busy machine.
_PAUSES, _PAUSE_SECONDS = 20, 0.01
#: Entries of the state's index table that continue after a reset, beside those with the name of a table.
_INDEXES = (
    *("kvs", "tombstones", "sessions", "prepared-queries", "config-entries", "nodes", "services", "checks"),
    *("peer.~:nodes", "peer.~:services", "peer.~:checks", "peer.~:service_last_extinction"),
)


def _empty_disk(reactor: IReactor, group: Group, index: int, term: int) -> MemoryDisk:
    """The disk of a server whose state is empty, but was changed at this index."""
    machine = StateMachine()
    tables = machine.store.tables
    tables.raise_index(index, *_INDEXES, *(table.name for table in tables.all()))
    disk = MemoryDisk(reactor)
    snapshot = MemorySnapshotStore(disk).create(index, term, group, index)
    for piece in machine.freeze():
        snapshot.write(piece)
    snapshot.finish()
    disk.stable = (term, "")
    return disk


class _Ports(FreePorts):
    """Free ports, except for those in C{fixed}: the actual ports for requested ones."""

    def __init__(self, reactor: IReactor) -> None:
        super().__init__(reactor)
        self.fixed: dict[int, int] = {}

    def port(self, number: int) -> int:
        """See L{FreePorts}."""
        return self.fixed.get(number) or super().port(number)


class TestServer:
    """
    One server in this process, on a running reactor: C{twisted.internet.reactor} in a test for trial. Its state is in
    memory, and it uses free ports. It keeps its state if it is stopped and started again.

    @ivar http_port: of the HTTP API, after the start.
    @ivar dns_port: of DNS over UDP.
    @ivar configuration: keys and values as in a configuration file, for the next start.
    @ivar node_name: after the start.
    @ivar token: the secret of C{acl.tokens.initial_management} after the start, if ACLs are enabled; otherwise empty.
    """

    __test__ = False  # otherwise pytest takes this class for a test case

    def __init__(self, reactor: IReactor, configuration: Mapping[str, Any] | None = None) -> None:
        self.http_port = 0
        self.dns_port = 0
        self.node_name = ""
        self.token = ""
        self._reactor = reactor
        self._network = _Ports(reactor)
        self.configuration = dict(configuration or {})
        self._agent: Agent | None = None
        self._disk = MemoryDisk(reactor)
        self._node_id = ""
        self._stopping = FlatLock()
        self._index = self._term = 0  # of Raft, at the last stop
        self._starts_empty = False

    @property
    def gossip_address(self) -> str:
        """Its address for C{retry_join} of other agents."""
        return f"{LOOPBACK}:{self._network.port(_GOSSIP)}"

    @property
    def index(self) -> int:
        """The highest index that clients may have seen."""
        return max(self._index, self._agent.server.consensus.applied_index if self._agent else 0)

    @property
    def is_leader(self) -> bool:
        """Whether it leads its datacenter."""
        return self._agent is not None and self._agent.context.status.is_leader

    @property
    def url(self) -> str:
        """The URL of the HTTP API: C{http://127.0.0.1:PORT}."""
        return f"http://{LOOPBACK}:{self.http_port}"

    def take_over(self, http_port: int, dns_port: int, index: int) -> None:
        """Before the first start: use the ports of a server whose process has ended, and indexes above this one."""
        self._network.fixed = {_HTTP: http_port, _DNS: dns_port}
        self._index, self._term, self._starts_empty = index, 1, True

    def _load_configuration(self) -> AgentConfiguration:
        ports = dict(self.configuration.get("ports", {}))
        for name in ("http", "dns"):
            if isinstance(ports.get(name), int) and ports[name] > 0:
                del ports[name]  # it gets a free port anyway, and the same one whatever the settings are
        keys = {
            "server": True,
            "bootstrap_expect": 1,
            "data_dir": "/memory",
            "bind_addr": LOOPBACK,
            "client_addr": LOOPBACK,
            "disable_coordinates": True,
            **self.configuration,
            "ports": {
                "server": self._network.port(_SERVER),
                "serf_lan": self._network.port(_GOSSIP),
                **ports,
            },
        }
        # The directory is needed only for the check. Nothing is written.
        configuration = msgspec.structs.replace(check(load(agent_flags([]), defaults=keys)), data_dir="")
        if not configuration.server or configuration.ports.http <= 0:
            raise ConfigurationError("a test server needs server = true and an HTTP port")
        return configuration

    def start(self) -> Deferred[TestServer]:
        """
        Start the server.

        @return: a Deferred firing with this object when all its ports accept requests, or failing with the error that
            stopped it.
        @raise ConfigurationError: the configuration is invalid.
        """
        started: Deferred[TestServer] = Deferred()

        def on_failure(reason: Failure) -> None:
            if not started.called:
                started.errback(reason)

        def on_ready(ports: list[int]) -> None:
            self.http_port, self.dns_port = ports[0], ports[1]
            if not started.called:
                started.callback(self)

        def on_left() -> None:
            if self._agent is agent:  # a leave may end after a reset
                self.stop(keep_ports=True)

        configuration = self._load_configuration()
        environment = replace(this_process(), begin=lambda: _FILES, notify=lambda state: None)
        self._node_id = configuration.node_id or self._node_id or environment.new_id()
        self.node_name = configuration.node_name
        self.token = configuration.acl.tokens.get("initial_management", "") if configuration.acl.enabled else ""
        if self._starts_empty:
            address = f"{configuration.advertise_address}:{configuration.ports.server}"
            single_server = Group(servers=(Server(suffrage=Suffrage.VOTER, id=self._node_id, address=address),))
            self._disk = _empty_disk(self._reactor, single_server, self._index, self._term)
            self._starts_empty = False
        self._disk.crash()  # the stores of an earlier start must not write any more
        stores = volatile(self._reactor, self._node_id, kv_events=configuration.kv_events.enabled, disk=self._disk)
        self._agent = agent = Agent(
            configuration, stores, self._network, environment, on_failure, ended=on_left, features=FEATURES
        )
        dns = self._network.when_listening(_DNS) if configuration.dns_addresses else succeed(0)
        ready_events: list[Deferred[Any]] = [self._network.when_listening(_HTTP), dns, agent.delegate.ready]
        gatherResults(ready_events).addCallbacks(on_ready, on_failure)
        agent.startService()
        return started

    def stop(self, *, keep_ports: bool = False) -> Deferred[None]:
        """
        Stop the server.

        @param keep_ports: reserve its ports, so that L{start} uses the same ones.
        @return: a Deferred firing when all its resources are released.
        """
        if self._agent is not None:
            self._index, self._term = self.index, max(self._term, self._agent.server.consensus.term)
        agent, self._agent = self._agent, None

        def release(result: Failure | None) -> Failure | None:
            if not keep_ports:
                self._network.close()
            return result

        # An earlier stop may still be under way, such as that after a leave.
        stopped: Deferred[None] = self._stopping.run(lambda: succeed(None) if agent is None else agent.stopService())
        return stopped.addBoth(release)

    def reset(self, *, force: bool = False) -> Deferred[TestServer]:
        """
        Start again with an empty state, on the same ports. Waiting requests get a response, and connections are closed.

        Indexes continue: whatever is written afterwards has a higher C{X-Consul-Index} than everything before.

        @param force: also if other servers belong to its datacenter. It then forms a datacenter of its own.
        @return: a Deferred as that of L{start}.
        @raise ValueError: other servers belong to its datacenter, which would have the old state.
        """
        if not force and self._agent is not None and len(self._agent.server.consensus.configuration.servers) > 1:
            raise ValueError("only a server that is alone in its datacenter can be reset")
        return Deferred.fromCoroutine(self._reset())

    async def _reset(self) -> TestServer:
        aborting = Deferred.fromCoroutine(self._abort_requests(self._agent))
        aborting.addErrback(lambda reason: reason.trap(CancelledError))
        try:
            await self.stop(keep_ports=True)
        finally:
            aborting.cancel()
        self._starts_empty = self._index > 0  # otherwise it has never had a state
        return await self.start()

    async def _abort_requests(self, agent: Agent | None) -> None:
        """A stopping agent would wait for seconds for a client that does not finish its request."""
        for _ in range(_PAUSES):
            await deferLater(self._reactor, _PAUSE_SECONDS)
        if agent is not None:
            agent.listeners.abort_requests()

    def request(
        self,
        method: str,
        target: str,
        body: Body = b"",
        headers: Mapping[str, str] | None = None,
    ) -> Deferred[Response]:
        """Send an HTTP request. See L{request<txconsul.net.http_client.client.request>}."""
        return request(self._network, f"tcp:{LOOPBACK}:{self.http_port}", method, target, body, headers)
