"""The filled cluster of L{benchmarks.routes}, and the connections to it."""

import asyncio
import gzip
import json
import re
import shutil
import socket
import typing
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any

from benchmarks.agents import DEADLINE_SECONDS, DNS_PORT, HTTP_PORT
from benchmarks.lifelike import BATCH, set_instance, set_key, set_node
from benchmarks.secured import HTTPS_PORT, Connection, Datacenter, RequestFailed, wait_for
from benchmarks.xds_streams import GRPC_PORT
from tests.api.http.route_samples import AGENT_DATA, DATA, RULES, Request, path, signing_variables

CONNECTIONS = 8
#: The instances of each service that fills the catalog.
INSTANCES = 5
#: An agent has few services of its own.
LOCAL_COPIES = 20
#: A server stores at most 640 coordinates every five seconds, and discards others.
COORDINATES = 500
#: All agents together use less than this share of a core while they are idle.
IDLE_SHARE = 0.04
#: The names of the samples. Each copy of their data has others.
_NAMES = re.compile(r"""(?<![\w$-])(web|db|edge|one|two|three|four|hidden|shop|brief|new|old)(?!\w)""")
_RULES = RULES.replace('"shop/"', '"shop"').replace('node "hidden"', 'node_prefix "hidden"')
_RULES += 'key_prefix "app/" { policy = "write" }\nservice_prefix "svc" { policy = "read" }\n'
_RULES += 'query_prefix "near-" { policy = "read" }'

#: Is called with a connection, and with a number that chooses the names.
Operation = Callable[["Client", int], Awaitable[object]]
#: Sends a DNS query, and returns its response.
Exchange = Callable[[bytes], Awaitable[bytes]]


class Writer(typing.Protocol):
    """The sending side of a connection."""

    def write(self, data: bytes) -> None: ...
    def close(self) -> None: ...


class Client:
    """
    An HTTP connection. It does little for each request, because it shares the cores with the agents.

    @ivar index: the C{X-Consul-Index} of the last response.
    @ivar accepts_gzip: whether it asks for gzip, as Go's clients do.
    """

    def __init__(
        self, reader: asyncio.StreamReader, writer: Writer, token: str, count_bytes: Callable[[int], object]
    ) -> None:
        """@param count_bytes: gets the size of each response's body."""
        self._reader, self._writer, self._token, self._count_bytes = reader, writer, token, count_bytes
        self.index = 0
        self.accepts_gzip = False

    def send(self, method: str, target: str, body: object = b"", token: str = "") -> None:
        """Send a request. A body that is neither text nor bytes is sent as JSON."""
        data = body if isinstance(body, bytes) else (body if isinstance(body, str) else json.dumps(body)).encode()
        self._line = f"{method} {path(target)}"
        head = f"{self._line} HTTP/1.1\r\nHost: agent\r\nX-Consul-Token: {token or self._token}\r\n"
        head += "Accept-Encoding: gzip\r\n" if self.accepts_gzip else ""
        head += "\r\n" if method == "GET" else f"Content-Length: {len(data)}\r\n\r\n"
        self._writer.write(head.encode() + data)

    async def receive(self) -> bytes:
        """Return the body of the next response. @raise RequestFailed: its status is not 200."""
        try:
            head = (await self._reader.readuntil(b"\r\n\r\n")).lower()
            body = await self._read_body(head)
        except asyncio.IncompleteReadError:
            raise RequestFailed(f"{self._line}: the connection was closed") from None
        if head[9:12] != b"200":
            raise RequestFailed(f"{self._line}: {head[9:12].decode()} {body[:200]!r}")
        self.index = int(found[1]) if (found := re.search(rb"x-consul-index: (\d+)", head)) else 0
        self._count_bytes(len(body))
        return gzip.decompress(body) if b"content-encoding: gzip" in head else body

    async def _read_body(self, head: bytes) -> bytes:
        if length := re.search(rb"content-length: (\d+)", head):
            return await self._reader.readexactly(int(length[1]))
        chunks = []
        while size := int(await self._reader.readline(), 16):
            chunks.append((await self._reader.readexactly(size + 2))[:-2])
        await self._reader.readline()
        return b"".join(chunks)

    async def request(self, method: str, target: str, body: object = b"", token: str = "") -> bytes:
        """See L{send} and L{receive}."""
        self.send(method, target, body, token)
        return await self.receive()

    async def json(self, method: str, target: str, body: object = b"") -> Any:
        """Send a request, and decode the response."""
        return json.loads(await self.request(method, target, body) or "null")

    def close(self) -> None:
        """Close the connection."""
        self._writer.close()


async def run_all(clients: Sequence[Client], operation: Operation, numbers: Iterable[int]) -> None:
    """Run an operation for each number. Each connection has one at a time. The first error is raised at the end."""
    remaining = iter(numbers)

    async def run(client: Client) -> None:
        for number in remaining:
            await operation(client, number)

    for result in await asyncio.gather(*map(run, clients), return_exceptions=True):
        if result is not None:
            raise result


def agent_settings(management: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the settings of all agents, and the further ones of servers."""
    tokens = dict.fromkeys(("initial_management", "agent", "replication"), management)
    common = {
        "limits": {"http_max_conns_per_client": 8000},
        "log_level": "warn",
        "primary_datacenter": "dc1",
        "telemetry": {"prometheus_retention_time": "60s"},
    }
    return common, {
        "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
        "connect": {"ca_config": {"csr_max_per_second": 0}},
    }


class Cluster(ABC):
    """
    A server and a client agent in C{dc1}, and a server in C{dc2}, with ACLs.

    @ivar server: its address, like C{client} and C{far_server}.
    @ivar token: the secret of the token that measured requests have.
    @ivar copies: how often the data of the samples exists, with other names.
    @ivar received_bytes: of the bodies of all HTTP responses so far.
    """

    accepts_gzip = False

    def __init__(self, addresses: Iterable[str], management: str, keys: int, services: int, copies: int) -> None:
        self.server, self.client, self.far_server = addresses
        self.keys, self.services, self.copies = keys, services, copies
        self.nodes = max(INSTANCES, services // 2)
        self.management = management
        self.received_bytes = 0
        self.token = "5ec2e700-0000-4000-8000-00000000a991"
        self._variables = {**signing_variables(), "$LIMITED": self.token}

    @abstractmethod
    async def open_connection(self, agent: str, port: int) -> tuple[asyncio.StreamReader, Writer]:
        """Connect to a port of an agent."""

    @abstractmethod
    def dns_client(self) -> AbstractContextManager[Exchange]:
        """Open a UDP port for queries to the client agent."""

    async def connect(self, agent: str, token: str, count: int = CONNECTIONS) -> list[Client]:
        """Open HTTP connections."""
        clients = [
            Client(*await self.open_connection(agent, HTTP_PORT), token, self._count_bytes) for _ in range(count)
        ]
        for client in clients:
            client.accepts_gzip = self.accepts_gzip
        return clients

    def _count_bytes(self, size: int) -> None:
        self.received_bytes += size

    async def prepare(self, agent: str, operation: Operation, numbers: Iterable[int]) -> None:
        """Run operations that are not measured, with the management token."""
        clients = await self.connect(agent, self.management)
        try:
            await run_all(clients, operation, numbers)
        finally:
            for client in clients:
                client.close()

    def varied(self, request: Request, number: int, id: str = "") -> tuple[str, str, bytes]:
        """A request of the samples, with the names of one copy of their data, and the values of its variables."""
        method, target, body = request
        copies = LOCAL_COPIES if "web-local" in str(request) else self.copies
        copy = number % (min(copies, COORDINATES) if target.startswith("coordinate/") else copies)

        def vary(text: str) -> str:
            text = _NAMES.sub(rf"\g<1>{copy}", text)
            for name, value in {**self._variables, "$ID": id, "$N": str(number)}.items():
                text = text.replace(name, value)
            return text

        return method, vary(target), vary(body if isinstance(body, str) else json.dumps(body) if body else "").encode()

    async def fill(self) -> None:
        """Write the token, the keys, the services, and the copies of the samples' data."""
        (api,) = await self.connect(self.client, self.management, 1)
        with closing(api):
            await api.request("PUT", "acl/policy", {"Name": "application", "Rules": _RULES})
            await api.request("PUT", "acl/token", {"SecretID": self.token, "Policies": [{"Name": "application"}]})
            await api.request("PUT", "agent/token/dns", {"Token": self.token})
        keys = [set_key(number) for number in range(self.keys)]
        nodes = [set_node(number) for number in range(self.nodes)]
        numbers = range(self.services * INSTANCES)
        instances = [each for n in numbers for each in set_instance(n % self.nodes, f"svc{n // INSTANCES}")]
        for operations in (keys, nodes, instances):
            await self._apply(self.server, operations)
        await self._apply(self.far_server, keys[: self.copies])
        for agent, data, copies in ((self.server, DATA, self.copies), (self.client, AGENT_DATA, LOCAL_COPIES)):
            for request in data:
                is_single = not _NAMES.search(str(request)) or "exported-services" in str(request)
                is_single |= request[1].startswith("acl/")
                await self._write_copies(agent, request, 1 if is_single else copies)

    async def _apply(self, server: str, operations: Sequence[object]) -> None:
        starts = range(0, len(operations), BATCH)
        await self.prepare(server, lambda api, at: api.request("PUT", "txn", operations[at : at + BATCH]), starts)

    async def _write_copies(self, agent: str, request: Request, copies: int) -> None:
        await self.prepare(agent, lambda api, number: api.request(*self.varied(request, number)), range(copies))


class ProcessCluster(Cluster):
    """A cluster of processes, with TLS and encrypted gossip. Its connections ask for gzip, as Go's client does."""

    accepts_gzip = True

    def __init__(self, datacenter: Datacenter, keys: int, services: int, copies: int) -> None:
        root = datacenter.management
        common, of_servers = agent_settings(root)
        common["ports"] = {"http": HTTP_PORT, "https": HTTPS_PORT, "grpc": GRPC_PORT, "grpc_tls": GRPC_PORT + 1}
        # These two settings shorten each restart.
        of_servers |= {"performance": {"raft_multiplier": 1}, "retry_interval_wan": "1s"}
        of_servers |= {"server": True, "retry_join": [], **common}
        server = datacenter.add_agent(1, **of_servers)
        client = datacenter.add_agent(1, server=False, agent_token=root, **common)
        far_server = datacenter.add_agent(1, datacenter="dc2", retry_join_wan=[server.host], **of_servers)
        super().__init__((server.host, client.host, far_server.host), root, keys, services, copies)
        self._agents = datacenter.agents
        self._saved = datacenter.directory / "saved"
        self._wait_for_write(self.client, "dc1")
        self._wait_for_write(self.client, "dc2")

    def _wait_for_write(self, agent: str, datacenter: str) -> None:
        with closing(Connection(agent, None, self.management)) as api:
            wait_for(lambda: api.put(f"kv/app/0?dc={datacenter}", b"x"), f"a write in {datacenter}", 120)

    def _wait_for_replication(self) -> None:
        """Write a policy and a config entry through the client agent, and return when dc2 has copied both."""
        with closing(Connection(self.client, None, self.management)) as api:
            api.put("acl/policy", {"Name": "started"})
            api.put("config", {"Kind": "service-defaults", "Name": "started"})
            wait_for(lambda: api.get("acl/policy/name/started?dc=dc2"), "the replication of ACLs")
            wait_for(lambda: api.get("config/service-defaults/started?dc=dc2"), "the replication of config entries")

    def stop_and_save(self) -> None:
        """Stop the agents, and keep a copy of their data directories for L{start_from_saved}."""
        for server in (self.server, self.far_server):
            with closing(Connection(server, None, self.management)) as api:
                api.send("GET", "/v1/snapshot")  # the server stores it, and need not apply its whole log at a start
        for agent in self._agents:
            agent.kill()
            shutil.copytree(agent.data_directory, self._saved / agent.name)

    def start_from_saved(self) -> None:
        """Replace the agents by new processes with the saved data, and wait until they work."""
        for agent in self._agents:
            agent.kill()
            shutil.rmtree(agent.data_directory)
            shutil.copytree(self._saved / agent.name, agent.data_directory)
        # If the others started first, their first calls would fail, and they would pause before the next.
        server, *others = self._agents
        server.start()
        self._wait_for_write(self.server, "dc1")
        for agent in others:
            agent.start()
        self._wait_for_write(self.client, "dc1")
        with closing(Connection(self.client, None, self.management)) as api:
            api.put("agent/check/pass/ttl")  # a restart makes the samples' check critical
        self._wait_for_replication()

    async def open_connection(self, agent: str, port: int) -> tuple[asyncio.StreamReader, Writer]:
        return await asyncio.open_connection(agent, port, limit=1 << 20)

    @contextmanager
    def dns_client(self) -> Iterator[Exchange]:
        def exchange(query: bytes) -> Awaitable[bytes]:
            udp.send(query)
            return asyncio.get_running_loop().sock_recv(udp, 4096)

        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.setblocking(False)
            udp.connect((self.client, DNS_PORT))
            yield exchange

    def cpu_seconds(self) -> list[float]:
        """Return the CPU time of each agent since its start."""
        return [agent.cpu_seconds() for agent in self._agents]

    async def settle(self, seconds: float) -> None:
        """Wait until the agents have been idle for so long: work in the background, such as replication, has ended."""
        for _ in range(int(5 * DEADLINE_SECONDS / seconds)):
            before = sum(self.cpu_seconds())
            await asyncio.sleep(seconds)
            if sum(self.cpu_seconds()) - before < IDLE_SHARE * seconds:
                return
        raise TimeoutError("the agents are still busy")
