"""Everything that follows data at a client agent, and one change for each."""

import json
from collections.abc import Callable
from functools import partial

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import deferLater

from simulation.agents import TOKEN
from simulation.links.scenario import MANAGEMENT, LinkScenario
from simulation.outages.envoy import GRPC_PORT, SimulatedEnvoy
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import CLIENT_ADDRESS

#: Only responses that have the change contain this word.
CHANGED = "changed"
#: Blocking queries. Those of health use subscriptions.
BLOCKING = ("kv/?keys", "kv/?keys&stale", "kv/?keys&consistent", "health/service/db?", "health/service/db?stale")
#: Reads that are repeated. The agent's cache follows the cached ones.
REPEATED = ("kv/?keys&stale", "catalog/service/db?cached", "health/service/db?cached")
_INTENTIONS = "connect/intentions/match?by=destination&name=web&cached"
_NEW_ADDRESS = "192.0.2.2"
_HANDLER_PORT = 80
_FIRST_CALLS_SECONDS = 15.0
_OK = "HTTP/1.1 200 OK\r\nContent-Length: 0"


class _Recorder(Protocol):
    """Sends some bytes, and passes on all that it receives."""

    def __init__(self, sent: bytes, on_data: Callable[[bytes], None]) -> None:
        self._sent = sent
        self.dataReceived = on_data  # type: ignore[method-assign, assignment]

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.write(self._sent)


class LinkWatchers:
    """The watchers at the client agent of C{dc1}. Those that can name a datacenter follow C{datacenter}."""

    def __init__(self, scenario: LinkScenario, datacenter: str) -> None:
        """Configure the agents, before their start."""
        self._scenario = scenario
        self._cluster = scenario.cluster
        self._agent = scenario.cluster["client1"]
        self._datacenter = datacenter
        self._seen: set[str] = set()
        #: For each watcher, whether it has the change.
        self._has_change: dict[str, Callable[[], bool]] = {}
        handler = {"path": f"http://{CLIENT_ADDRESS}:{_HANDLER_PORT}/"}
        watch = {"type": "keyprefix", "prefix": "c", "stale": True, "datacenter": datacenter}
        self._agent.configuration["watches"] = [watch | {"handler_type": "http", "http_handler_config": handler}]
        self._agent.configuration |= {"ports": {"grpc": GRPC_PORT}}
        for server in scenario.cluster.servers:
            server.configuration["kv_events"] = {"enabled": True}

    def start(self) -> None:
        """Write the first state, and begin to follow it."""
        self._register(self._agent, "first", "192.0.2.1")
        self._scenario.write(self._agent, f"kv/first?dc={self._datacenter}")
        for path in BLOCKING:
            Deferred.fromCoroutine(self._block(f"{path}&dc={self._datacenter}")).addErrback(lambda stopped: None)
        for path in REPEATED:
            self._has_change[path] = partial(self._shows, f"{path}&dc={self._datacenter}", CHANGED)
        self._cluster.client.listen(f"tcp:{_HANDLER_PORT}", self._recorder("watch", _OK))
        if self._datacenter == "dc1":
            self._start_local()

    def _start_local(self) -> None:
        agent, write = self._agent, partial(self._scenario.write, self._agent)
        head = "GET /v1/txconsul/kv/events?stale HTTP/1.1\r\nHost: agent\r\nAccept: text/event-stream"
        self._cluster.client.connect(f"tcp:{agent.address}:8500", self._recorder("events of keys", head))
        self._token = json.loads(write("acl/token", {"Policies": [{"Name": "global-management"}]}).body)
        sidecar = {"Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 9000}]}}
        write("agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        alias = {"Name": "alias", "AliasNode": CHANGED, "AliasService": "db"}
        write("agent/check/register", alias)
        envoy = SimulatedEnvoy(self._cluster, agent.address, "web-sidecar-proxy", TOKEN, lambda *_: None)
        self._has_change |= {
            "token": partial(self._shows, "agent/self", "ACL not found", self._token["SecretID"]),
            "intentions": partial(self._shows, _INTENTIONS, CHANGED),
            "roots": partial(self._shows, "agent/connect/ca/roots", '"Active":false'),
            "alias check": partial(self._shows, "agent/checks?filter=Name==alias", '"passing"'),
            "proxy's intentions": lambda: bool(envoy.permitted({CHANGED})),
            "proxy's instances": lambda: _NEW_ADDRESS in envoy.instances,
        }

    def change(self, server: MemoryAgent) -> None:
        """Commit the changes at a server of the followed datacenter."""
        write = partial(self._scenario.write, server)
        write(f"kv/{CHANGED}")
        self._register(server, CHANGED, _NEW_ADDRESS)
        if self._datacenter == "dc1":
            write(f"acl/token/{self._token['AccessorID']}", method="DELETE")
            sources = [{"Name": CHANGED, "Action": "allow"}]
            write("config", {"Kind": "service-intentions", "Name": "web", "Sources": sources})
            key = {"PrivateKeyType": "ec", "PrivateKeyBits": 384}
            write("connect/ca/configuration", {"Provider": "consul", "Config": key})

    def select(self, *, changed: bool) -> list[str]:
        """Return the watchers that have the change, or those that lack it."""
        return [name for name, has_change in self._has_change.items() if has_change() is changed]

    def _register(self, agent: MemoryAgent, node: str, address: str) -> None:
        service = {"Service": "db", "Port": 5432, "Connect": {"Native": True}}
        body = {"Datacenter": self._datacenter, "Node": node, "Address": address, "Service": service}
        self._scenario.write(agent, "catalog/register", body)

    def _shows(self, path: str, text: str, token: str = "") -> bool:
        """
        Return whether a response has a text.

        For some seconds after its first call to a datacenter, a server may send stale reads to one without a leader.
        Such a response says so, and the read is repeated once after that time.
        """
        ask = partial(self._agent.ask, "GET", f"/v1/{path}", b"", {"X-Consul-Token": token})
        response = ask()
        if self._datacenter != "dc1" and response.headers.get("x-consul-knownleader") == "false":
            self._cluster.advance(_FIRST_CALLS_SECONDS)
            response = ask()
        return text.encode() in response.body

    def _add(self, name: str) -> Callable[[bytes], None]:
        """Add a watcher, and return the function that gets its data."""
        self._has_change[name] = lambda: name in self._seen
        return lambda data: self._seen.add(name) if CHANGED.encode() in data else None

    def _recorder(self, name: str, head: str) -> Factory:
        return Factory.forProtocol(partial(_Recorder, f"{head}\r\n\r\n".encode(), self._add(name)))

    async def _block(self, path: str) -> None:
        on_data, index = self._add(f"blocking {path}"), "0"
        while True:
            response = await self._agent.request("GET", f"/v1/{path}&index={index}", b"", MANAGEMENT)
            on_data(response.body)
            index = response.headers.get("x-consul-index", index)
            await deferLater(self._cluster.clock, 1.0)
