"""
A mesh gateway at a client agent in a large mesh: the CPU time of its start, and of one change.

    python -m benchmarks.large_mesh [--services 2000] [--changes 5] [--program PATH] [--profile FILE]

Each service has two instances with sidecars, so the catalog has twice as many names. The gateway's stream subscribes
and acknowledges as Envoy does. A step lasts until both agents are idle again, so it includes what the client agent
stores on its disk. What idle agents need in that time is subtracted.
"""

import argparse
import os
import select
import time
from collections.abc import Callable
from contextlib import ExitStack

from benchmarks.agents import DEADLINE_SECONDS, Agent, Server, address
from benchmarks.report import print_header, print_profile, print_row
from benchmarks.xds_streams import GRPC_PORT, Stream
from txconsul.connect.proxies.envoy_protobuf import encode_message

#: Agents count as idle when they have used less than a twentieth of this many seconds. A client agent stores instances
#: within this time.
IDLE_SECONDS = 6.0
SERVICES_PER_NODE = 20


class GatewayStream(Stream):
    """The stream of a gateway. Its subscriptions are larger than the window of HTTP/2, so they may have to wait."""

    _unsent = b""

    def _send(self, url: str, **fields: object) -> None:
        data = encode_message("DeltaDiscoveryRequest", type_url=url, **fields)
        self._unsent += b"\0" + len(data).to_bytes(4) + data

    def data_to_send(self) -> bytes:
        """Return as many bytes as the agent accepts."""
        http = self._http
        while size := min(len(self._unsent), http.local_flow_control_window(1), http.max_outbound_frame_size):
            http.send_data(1, self._unsent[:size])
            self._unsent = self._unsent[size:]
        return super().data_to_send()


def with_sidecar(number: int) -> list[dict[str, object]]:
    """Return the registrations of a service and of its sidecar."""
    name, proxy = f"s{number}-sidecar-proxy", {"DestinationServiceName": f"s{number}"}
    return [
        {"ID": f"s{number}", "Service": f"s{number}", "Port": 80},
        {"Kind": "connect-proxy", "ID": name, "Service": name, "Port": 21000 + number % 1000, "Proxy": proxy},
    ]


def fill(server: Agent, services: int) -> None:
    """Register all services with their sidecars, each on two nodes."""
    for first in range(0, services, SERVICES_PER_NODE):
        for copy in (1, 2):
            node = f"node-{first}-{copy}"
            server.put("/v1/catalog/register", {"Node": node, "Address": f"10.{copy}.{first >> 8}.{first & 255}"})
            operations = [
                {"Service": {"Verb": "set", "Node": node, "Service": service}}
                for number in range(first, min(first + SERVICES_PER_NODE, services))
                for service in with_sidecar(number)
            ]
            server.put("/v1/txn", operations)


class GatewaySteps:
    """Measures the steps of one gateway."""

    def __init__(self, client: Agent, server: Agent) -> None:
        self._agents = self._client, self._server = client, server
        self._stream: GatewayStream | None = None
        self._instances = 0
        self._idle_rates = self._wait_until_idle()

    def start(self, services: int) -> None:
        """Register and connect the gateway, and wait for the service whose name is sorted last."""
        self._client.put("/v1/agent/service/register", {"Kind": "mesh-gateway", "Name": "gateway", "Port": 8443})
        self._stream = GatewayStream(self._client.host, "gateway")
        self._wait_for(max(f"s{number}.default." for number in range(services)))

    def add_instance(self, number: int) -> None:
        """Register a service with its sidecar on a new node, and wait until the gateway has it."""
        self._instances += 1
        host = f"10.99.{self._instances}.1"
        node = {"Node": f"new-{self._instances}", "Address": host}
        for service in with_sidecar(number):
            self._server.put("/v1/catalog/register", {**node, "Service": service})
        self._wait_for(host)

    def measure(self, title: str, step: Callable[[int], object], arguments: list[int]) -> None:
        """Run a step for each argument, and print the mean CPU time."""
        before, started = [agent.cpu_seconds() for agent in self._agents], time.monotonic()
        for argument in arguments:
            step(argument)
        self._wait_until_idle()
        seconds = time.monotonic() - started
        used = [
            max(agent.cpu_seconds() - first - rate * seconds, 0) / len(arguments)
            for agent, first, rate in zip(self._agents, before, self._idle_rates, strict=True)
        ]
        print_row(title, *(f"{one * 1000:,.0f}" for one in used), f"{self._client.resident_mb():.0f}")

    def _wait_for(self, text: str) -> None:
        assert self._stream is not None
        self._stream.awaited, deadline = text.encode(), time.monotonic() + 5 * DEADLINE_SECONDS
        while self._stream.awaited:
            if time.monotonic() > deadline:
                raise SystemExit(f"the gateway has not received {text}")
            self._read()

    def _read(self) -> None:
        if self._stream is None:
            time.sleep(0.05)
        elif select.select([self._stream.socket], [], [], 0.05)[0]:
            self._stream.read()

    def _wait_until_idle(self) -> list[float]:
        """Wait until the agents are idle, and return the CPU time that each then uses in a second."""
        for _ in range(int(5 * DEADLINE_SECONDS / IDLE_SECONDS)):
            before, end = [agent.cpu_seconds() for agent in self._agents], time.monotonic() + IDLE_SECONDS
            while time.monotonic() < end:
                self._read()
            used = [agent.cpu_seconds() - first for agent, first in zip(self._agents, before, strict=True)]
            if max(used) < IDLE_SECONDS / 20:
                return [one / IDLE_SECONDS for one in used]
        raise SystemExit("the agents do not become idle")


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--services", type=int, default=2000)
    parser.add_argument("--changes", type=int, default=5, help="of each kind, at most 100; 0 for only the start")
    parser.add_argument("--program", default="", help="such as the path of Consul")
    parser.add_argument("--profile", type=os.path.abspath, metavar="FILE", help="for the client agent's profile")
    options = parser.parse_args()
    with ExitStack() as stack:
        server = Server(program=options.program)
        stack.callback(server.stop)
        flags = f"-retry-join={server.host}", f"-grpc-port={GRPC_PORT}"
        client = Agent(address(2), *flags, program=options.program, profile=options.profile or "")
        stack.callback(client.stop)
        fill(server, options.services)
        client.wait_until_writable()
        gateway = GatewaySteps(client, server)
        print_header("step", "client agent, CPU ms", "server, CPU ms", "client agent, MB")
        gateway.measure(f"start of a gateway with {options.services:,} services", gateway.start, [options.services])
        if changes := range(options.changes):
            gateway.measure("a new instance", gateway.add_instance, [number % options.services for number in changes])
            gateway.measure("a new service", gateway.add_instance, [options.services + number for number in changes])
    if options.profile:
        print_profile(options.profile)


if __name__ == "__main__":
    main()
