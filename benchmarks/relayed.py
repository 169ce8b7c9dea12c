"""
A mesh call to a datacenter that only dials out, beside a direct call and a call through two Envoy mesh gateways.

    python -m benchmarks.relayed [--calls 3000] [--connections 300] [--mib 2048] [--transfers 200]

dc1 has a server and the caller's client agent. dc2 is open, and dc3 is closed; each has one server. The caller and the
service use TLS of the mesh themselves, so that only the way between them differs. All is on loopback.
"""

import argparse
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from benchmarks.agents import (
    DEADLINE_SECONDS,
    HTTP_PORT,
    Process,
    Worker,
    address,
    program_command,
    program_environment,
    raise_file_limit,
)
from benchmarks.relayed_service import PORT, context_for
from benchmarks.report import print_header, print_row
from benchmarks.secured import Connection, wait_for
from benchmarks.timed_agent import TimedAgent
from txconsul.connect.sni import internal_server_name

MIB = 1 << 20
GATEWAY_PORT = 8443


class Gateway(Process):
    """An Envoy with one worker, as the mesh gateway of an agent's datacenter."""

    def __init__(self, agent: TimedAgent) -> None:
        place = f"{agent.host}:{GATEWAY_PORT}"
        command = [
            *program_command(""), "connect", "envoy", "-gateway=mesh", "-register", f"-address={place}",
            f"-wan-address={place}", f"-admin-bind={agent.host}:19000", f"-http-addr={agent.host}:{HTTP_PORT}",
            f"-grpc-addr={agent.host}:8502", "--", "--concurrency", "1", "--log-level", "error",
        ]  # fmt: skip
        self.process = subprocess.Popen(command, env=program_environment(""), stdout=subprocess.DEVNULL)


class Way(NamedTuple):
    """How the caller reaches the service. @ivar between: the processes that pass on the bytes, by their names."""

    name: str
    address: tuple[str, int]
    server_name: str
    context: ssl.SSLContext
    between: Mapping[str, Process]

    def connect(self) -> ssl.SSLSocket:
        """Return a new connection, on which one call has been made."""
        plain = socket.create_connection(self.address, DEADLINE_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = self.context.wrap_socket(plain, server_hostname=self.server_name)
        call(connection, 64)
        return connection

    def measure(self, action: Callable[[], object], count: int) -> tuple[float, list[float]]:
        """Return the median seconds of an action, and its mean CPU seconds in each process of C{between}."""
        before, times = [process.cpu_seconds() for process in self.between.values()], []
        for _ in range(count):
            started = time.perf_counter()
            action()
            times.append(time.perf_counter() - started)
        after = [process.cpu_seconds() for process in self.between.values()]
        return median(times), [(end - start) / count for start, end in zip(before, after, strict=True)]


def call(connection: ssl.SSLSocket, size: int) -> None:
    """Ask the service for a number of bytes, and read them."""
    connection.sendall(size.to_bytes(8))
    while size:
        if not (data := connection.recv(1 << 16)):
            raise ConnectionError("the connection has ended")
        size -= len(data)


def api(agent: TimedAgent) -> Connection:
    """Return a connection to an agent's HTTP API."""
    return Connection(agent.host, None, "")


class Datacenters:
    """The processes, which end with C{running}."""

    def __init__(self, running: ExitStack) -> None:
        self._running = running
        self._directory = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="txconsul-bench-")))
        self._create("ca", "create")
        self.office = self._agent(1, "dc1")
        self.client = self._agent(2, "dc1", server=False, bootstrap_expect=0, retry_join=[address(1)])
        self.open = self._agent(3, "dc2", retry_join_wan=[address(1)])
        self.shop = self._agent(4, "dc3", retry_join_wan=[address(1)], dial_out=True)

    def _create(self, *words: str) -> None:
        command, environment = [*program_command(""), "tls", *words], program_environment("")
        subprocess.run(command, cwd=self._directory, env=environment, stdout=subprocess.DEVNULL, check=True)

    def _kept[P: Process](self, process: P) -> P:
        self._running.callback(process.kill)
        return process

    def _agent(self, number: int, datacenter: str, *, server: bool = True, **others: Any) -> TimedAgent:
        role = "server" if server else "client"
        self._create("cert", "create", f"-{role}", f"-dc={datacenter}")
        files = self._directory / f"{datacenter}-{role}-consul-0"
        tls = {"ca_file": f"{self._directory}/consul-agent-ca.pem", "cert_file": f"{files}.pem"}
        tls |= {"key_file": f"{files}-key.pem"}
        verified = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)
        settings = {
            "node_name": f"{datacenter}-{role}",
            "bind_addr": address(number),
            "datacenter": datacenter,
            "primary_datacenter": "dc1",
            "server": server,
            "bootstrap_expect": 1,
            "connect": {"enabled": True},
            "ports": {"grpc": 8502},
            "tls": {"internal_rpc": tls | verified},
        }
        return self._kept(TimedAgent(self._directory, settings | others))

    def _leaf(self, agent: TimedAgent, service: str) -> str:
        """Write the files for L{context_for}, and return their path."""
        leaf = wait_for(lambda: api(agent).get(f"agent/connect/ca/leaf/{service}"), "a certificate")
        path = self._directory / f"{agent.host}-{service}"
        path.write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        Path(f"{path}.roots").write_text(api(agent).get("connect/ca/roots")["Roots"][0]["RootCert"])
        return str(path)

    def ways(self) -> list[Way]:
        """Start the services and the gateways. Return the three ways, when each works."""
        for agent in (self.open, self.shop):
            self._kept(Worker("relayed_service", agent.host, self._leaf(agent, "db"))).receive()
            api(agent).put("agent/service/register", {"Name": "db", "Port": PORT, "Connect": {"Native": True}})
        context = context_for(self._leaf(self.client, "web"), ssl.PROTOCOL_TLS_CLIENT)
        name = internal_server_name(api(self.office).get("connect/ca/roots")["TrustDomain"], "dc2", "db")
        gateways = {"near gateway": self._kept(Gateway(self.office)), "far gateway": self._kept(Gateway(self.open))}
        (instance,) = wait_for(lambda: api(self.client).get("health/connect/db?dc=dc3&reachable"), "a local port")
        local_port = instance["Service"]["Address"], instance["Service"]["Port"]
        agents = {"caller's agent": self.client, "open server": self.office, "closed server": self.shop}
        ways = [
            Way("direct", (self.open.host, PORT), name, context, {}),
            Way("two Envoy gateways", (self.office.host, GATEWAY_PORT), name, context, gateways),
            Way("relayed", local_port, "db", context, agents),
        ]
        for way in ways:
            wait_for(way.connect, f"a call that is {way.name}").close()
        return ways


def compare(ways: list[Way], calls: int, connections: int, mib: int) -> None:
    """Print the times of each way, and what they cost each process on it."""
    costs = []
    print_header("way", "a call, ms", "a new connection with a call, ms", "one transfer, MiB/s")
    for way in ways:
        with way.connect() as connection:
            small = way.measure(lambda: call(connection, 64), calls)
            large = way.measure(lambda: call(connection, mib * MIB), 1)
        new = way.measure(lambda way=way: way.connect().close(), connections)  # type: ignore[misc]
        print_row(way.name, f"{small[0] * 1000:.2f}", f"{new[0] * 1000:.1f}", f"{mib / large[0]:,.0f}")
        costs += zip(way.between, small[1], new[1], large[1], strict=True)
    print_header("process", "CPU for a call, ms", "CPU for a new connection, ms", "MiB for one CPU second")
    for name, of_call, of_connection, of_transfer in costs:
        print_row(name, f"{of_call * 1000:.2f}", f"{of_connection * 1000:.1f}", f"{mib / of_transfer:,.0f}")


def load(way: Way, datacenters: Datacenters, transfers: int, mib: int) -> None:
    """Print the longest turns and the slowest write while many transfers share C{mib}."""
    agents = (datacenters.client, datacenters.office, datacenters.shop)
    writer, slowest = api(datacenters.client), 0.0
    writer.put("kv/a?dc=dc3", 1)
    with ExitStack() as stack, ThreadPoolExecutor(transfers) as threads:
        for agent in agents:
            agent.read_longest_turn()
        connections = [*map(stack.enter_context, threads.map(lambda _: way.connect(), range(transfers)))]
        running = [threads.submit(call, connection, mib * MIB // transfers) for connection in connections]
        while not all(transfer.done() for transfer in running):
            started = time.perf_counter()
            writer.put("kv/a?dc=dc3", 1)
            slowest = max(slowest, time.perf_counter() - started)
            time.sleep(0.05)
        for transfer in running:
            transfer.result()
        turns = [f"{agent.read_longest_turn()[0] * 1000:.0f}" for agent in agents]
    print_header("transfers", *(f"longest turn of the {name}, ms" for name in way.between), "slowest write to dc3, ms")
    print_row(transfers, *turns, f"{slowest * 1000:.0f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=3000, help="on one connection")
    parser.add_argument("--connections", type=int, default=300, help="one after the other")
    parser.add_argument("--mib", type=int, default=2048, help="of one transfer, and of the many together")
    parser.add_argument("--transfers", type=int, default=200, help="at the same time")
    options = parser.parse_args()
    raise_file_limit()
    with ExitStack() as running:
        datacenters = Datacenters(running)
        ways = datacenters.ways()
        compare(ways, options.calls, options.connections, options.mib)
        load(ways[-1], datacenters, options.transfers, options.mib)


if __name__ == "__main__":
    main()
