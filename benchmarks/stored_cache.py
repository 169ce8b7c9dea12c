"""
A client agent with stored data for many proxies: what its start costs, and how much it writes.

    python -m benchmarks.stored_cache [--proxies 200] [--seconds 10] [--stacks]

Each proxy is the sidecar of a service of its own, with three upstreams among ten remote services of ten instances each.
The agent is killed and started again, and a stream connects for each proxy as soon as the port is open. A start ends
when each stream has its listeners, its certificate and the instances of its upstreams. The longest turn
is from the time after the port has opened. ACLs and TLS are off.

The churn changes the health of one remote instance each second, and one intention every five seconds. It is measured
for --seconds, as is the idle agent, and both are scaled to an hour. The bytes are those of the files' contents.
"""

import argparse
import selectors
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

from benchmarks.agents import CONNECTIONS, DEADLINE_SECONDS, HTTP_PORT, Server, address, raise_file_limit
from benchmarks.report import print_header, print_row
from benchmarks.timed_agent import TimedAgent
from benchmarks.xds_streams import GRPC_PORT, Stream
from txconsul.agent.stored.lazy_writes import LAZY_SECONDS

SERVICES, INSTANCES, UPSTREAMS = 10, 10, 3
#: What the responses of a stream must contain.
AWAITED = (b"public_listener", b"PRIVATE KEY", b"10.9.")


class Sidecar(Stream):
    """A stream that waits for its whole configuration. @ivar missing: what has not arrived of L{AWAITED}."""

    missing: tuple[bytes, ...] = AWAITED

    def _handle(self, message: bytes) -> None:
        super()._handle(message)
        self.missing = tuple(text for text in self.missing if text not in message)


class Client:
    """The client agent, with the streams of its proxies."""

    def __init__(self, directory: Path, server: Server, count: int, stacks: bool) -> None:
        self._directory = directory
        self._count = count
        self._stacks = stacks
        self._selector = selectors.DefaultSelector()
        self._streams: list[Sidecar] = []
        self.files = directory / "client" / "cache"
        self.agent: TimedAgent | None = None
        self._settings = {
            "node_name": "client",
            "bind_addr": address(2),
            "retry_join": [server.host],
            "ports": {"grpc": GRPC_PORT},
            "limits": {"rpc_max_conns_per_client": CONNECTIONS},
            "telemetry": {"prometheus_retention_time": "1h"},
            "services": [sidecar(number) for number in range(count)],
        }

    def start(self, title: str) -> None:
        """Start the agent and its streams, and print a row when all are configured."""
        self.kill()
        started = time.monotonic()
        self.agent = agent = TimedAgent(self._directory, self._settings, self._stacks)
        while any(stream.missing for stream in self._streams) or len(self._streams) < self._count:
            if time.monotonic() > started + 2 * DEADLINE_SECONDS or agent.process.poll() is not None:
                raise SystemExit(f"{title}: not all proxies are configured\n{agent.log.read_text()[-3000:]}")
            self._connect(agent)
            self.read(0.02)
        seconds, cpu, (turn, stacks) = time.monotonic() - started, agent.cpu_seconds(), agent.read_longest_turn()
        print_row(title, f"{seconds:.1f}", f"{cpu:.1f}", f"{turn * 1000:.0f}", f"{agent.resident_mb():.0f}")
        if self._stacks:
            print(stacks)

    def _connect(self, agent: TimedAgent) -> None:
        try:
            for number in range(len(self._streams), self._count):
                self._streams.append(Sidecar(address(2), f"p{number}"))
                if not number:
                    agent.read_longest_turn()  # the turn before this imports the program
                self._selector.register(self._streams[-1].socket, selectors.EVENT_READ, self._streams[-1])
        except ConnectionRefusedError:
            pass

    def read(self, seconds: float) -> None:
        """Handle the responses of so many seconds."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            for key, _ in self._selector.select(left):
                key.data.read()

    def written_bytes(self) -> float:
        """What the agent has written to its stored files since its start."""
        url = f"http://{address(2)}:{HTTP_PORT}/v1/agent/metrics?format=prometheus"
        with urllib.request.urlopen(url, timeout=DEADLINE_SECONDS) as response:
            lines = response.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith("consul_cache_stored_written_bytes"))

    def kill(self) -> None:
        """End the streams, and kill the agent."""
        while self._streams:
            self._selector.unregister(socket := self._streams.pop().socket)
            socket.close()
        if self.agent is not None:
            self.agent.kill()


def sidecar(number: int) -> dict[str, Any]:
    """The definition of a proxy."""
    names = [f"remote{(number + step) % SERVICES}" for step in range(UPSTREAMS)]
    upstreams = [{"destination_name": name, "local_bind_port": 9000 + at} for at, name in enumerate(names)]
    proxy = {"destination_service_name": f"s{number}", "local_service_port": 80, "upstreams": upstreams}
    return {"kind": "connect-proxy", "id": f"p{number}", "name": f"s{number}-proxy", "port": 21000, "proxy": proxy}


def register_instance(server: Server, number: int, status: str) -> None:
    """Register the sidecar of a remote service, on a node of its own."""
    name = f"remote{number % SERVICES}"
    proxy = {"Kind": "connect-proxy", "ID": "p", "Service": f"{name}-proxy", "Port": 21000}
    service = {**proxy, "Proxy": {"DestinationServiceName": name}}
    check = {"CheckID": "c", "Name": "c", "Status": status, "ServiceID": "p"}
    node = {"Node": f"n{number}", "Address": f"10.9.0.{number + 1}"}
    server.put("/v1/catalog/register", {**node, "Service": service, "Check": check})


def measure_writes(server: Server, client: Client, seconds: int) -> tuple[float, float]:
    """Return the bytes per hour when idle, and under churn."""
    client.read(LAZY_SECONDS + 1)
    first = client.written_bytes()
    client.read(seconds)
    second = client.written_bytes()
    for step in range(seconds):
        register_instance(
            server, step % (SERVICES * INSTANCES), "passing" if step // (SERVICES * INSTANCES) % 2 else "critical"
        )
        if step % 5 == 0:
            sources = [{"Name": f"stranger{step}", "Action": "deny"}]
            server.put("/v1/config", {"Kind": "service-intentions", "Name": "s0", "Sources": sources})
        client.read(1)
    client.read(LAZY_SECONDS + 1)
    return (second - first) * 3600 / seconds, (client.written_bytes() - second) * 3600 / seconds


def measure(server: Server, client: Client, seconds: int) -> None:
    """Print the tables."""
    for number in range(SERVICES * INSTANCES):
        register_instance(server, number, "passing")
    print_header("start", "seconds", "CPU seconds", "longest turn, ms", "memory, MB")
    client.start("nothing stored, server up")
    idle, churn = measure_writes(server, client, seconds)
    sizes = [path.stat().st_size for path in client.files.iterdir()]
    client.start("stored data, server up")
    server.kill()
    client.start("stored data, no server")
    print_header("files", "stored, kB", "written when idle, kB per hour", "under churn, kB per hour")
    print_row(f"{len(sizes):,}", *(f"{size / 1000:,.0f}" for size in (sum(sizes), idle, churn)))


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--proxies", type=int, default=200)
    parser.add_argument("--seconds", type=int, default=10, help="of each measurement of writes")
    parser.add_argument("--stacks", action="store_true", help="show what ran in the longest turns")
    options = parser.parse_args()
    raise_file_limit()
    server = Server()
    with tempfile.TemporaryDirectory(prefix="txconsul-bench-") as directory:
        client = Client(Path(directory), server, options.proxies, options.stacks)
        try:
            measure(server, client, options.seconds)
        finally:
            client.kill()
            server.stop()


if __name__ == "__main__":
    main()
