"""
Many xDS streams at one agent: what their first configuration costs, and how soon a change reaches them.

    python -m benchmarks.xds_streams [--streams 1000] [--services 200] [--upstreams 500] [--program PATH] [--profile]

Each stream is a sidecar with its own connection and five upstreams, one of which all have. It subscribes and
acknowledges as Envoy does. The last rows are about one more sidecar, which has many upstreams.
"""

import argparse
import selectors
import socket
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial

from h2.connection import H2Connection
from h2.events import DataReceived, StreamEnded, StreamReset

from benchmarks.agents import CONNECTIONS, DEADLINE_SECONDS, Agent, Server, raise_file_limit
from benchmarks.report import print_header, print_profile, print_row
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, SECRET, encode_message
from txconsul.records.codec.protobuf import declare_messages, parse_message

GRPC_PORT = 8502
PATH = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
RESPONSE = declare_messages("envoy", "Response: 2 resources Resource*, 4 type_url, 5 nonce\nResource: 3 name")[
    "Response"
]
#: The service that all sidecars use.
SHARED = "shared"
#: The agent counts as idle when it has used less than a tenth of this many seconds.
IDLE_SECONDS = 0.5


class SidecarProtocol:
    """
    What one sidecar sends on its stream, without a socket.

    @ivar awaited: a text that it waits for in a response; empty when that has arrived.
    """

    def __init__(self, host: str, id: str, token: str = "") -> None:
        self.awaited = b""
        self._buffer = b""
        self._has_secrets = False
        self._http = H2Connection()
        self._http.initiate_connection()
        start = {":method": "POST", ":scheme": "http", ":authority": host, ":path": PATH}
        start |= {"x-consul-token": token} if token else {}
        self._http.send_headers(1, [*start.items(), ("te", "trailers"), ("content-type", "application/grpc")])
        for url in (CLUSTER, LISTENER):
            self._send(url, node={"id": id, "cluster": id})

    def data_to_send(self) -> bytes:
        """Return the bytes for the agent."""
        return self._http.data_to_send()

    def receive(self, data: bytes) -> None:
        """Handle bytes from the agent."""
        if not data:
            raise SystemExit("the agent has closed a connection")
        for event in self._http.receive_data(data):
            if isinstance(event, DataReceived):
                self._buffer += event.data
                self._http.acknowledge_received_data(event.flow_controlled_length, 1)
            elif isinstance(event, StreamEnded | StreamReset):
                raise SystemExit("the agent has ended a stream")
        while len(self._buffer) >= (end := 5 + int.from_bytes(self._buffer[1:5])):
            message, self._buffer = self._buffer[5:end], self._buffer[end:]
            self._handle(message)

    def _handle(self, message: bytes) -> None:
        response = parse_message(RESPONSE, message)
        if response.type_url == CLUSTER:
            names = [resource.name for resource in response.resources if resource.name != "local_app"]
            for start in range(0, len(names), 100):  # each request fits into one frame
                self._send(ENDPOINT, resource_names_subscribe=names[start : start + 100])
            if not self._has_secrets and b"\n\x04leaf" in message:
                self._has_secrets = True
                self._send(SECRET, resource_names_subscribe=["leaf", "roots"])
        self._send(response.type_url, response_nonce=response.nonce)
        if self.awaited in message:
            self.awaited = b""

    def _send(self, url: str, **fields: object) -> None:
        data = encode_message("DeltaDiscoveryRequest", type_url=url, **fields)
        self._http.send_data(1, b"\0" + len(data).to_bytes(4) + data)


class Stream(SidecarProtocol):
    """The stream of one sidecar, on a socket."""

    def __init__(self, host: str, id: str, token: str = "") -> None:
        super().__init__(host, id, token)
        self.socket = socket.create_connection((host, GRPC_PORT))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(self.data_to_send())

    def read(self) -> None:
        """Handle the data that has arrived."""
        self.receive(self.socket.recv(1 << 16))
        self.socket.sendall(self.data_to_send())


class Sidecars:
    """The sidecars of an agent."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._selector = selectors.DefaultSelector()
        self._addresses = 0

    def register(self, id: str, service: str, upstreams: Sequence[str]) -> None:
        """Register a sidecar."""
        rows = [{"DestinationName": name, "LocalBindPort": 9000 + at} for at, name in enumerate(upstreams)]
        proxy = {"DestinationServiceName": service, "LocalServicePort": 80, "Upstreams": rows}
        fields = {"Kind": "connect-proxy", "ID": id, "Name": f"{service}-proxy", "Port": 21000, "Proxy": proxy}
        self._agent.put("/v1/agent/service/register", fields)

    def connect(self, title: str, ids: Sequence[str]) -> list[Stream]:
        """Open streams, and measure until each has its listeners."""
        streams: list[Stream] = []

        def open_all() -> None:
            for id in ids:
                streams.append(Stream(self._agent.host, id))
                streams[-1].awaited = b"public_listener"
                self._selector.register(streams[-1].socket, selectors.EVENT_READ, streams[-1])

        self._measure(title, open_all, streams)
        return streams

    def add_instance(self, title: str, service: str, users: Sequence[Stream]) -> None:
        """Register an instance on another node, and measure until the streams that use its service have it."""
        self._addresses += 1
        host = f"10.99.0.{self._addresses}"
        proxy = {"Kind": "connect-proxy", "Service": "p", "Port": 1, "Proxy": {"DestinationServiceName": service}}
        body = {"Node": f"n{self._addresses}", "Address": host, "Service": proxy}
        self.change(title, "/v1/catalog/register", body, host, users)

    def change(self, title: str, path: str, body: object, text: str, streams: Sequence[Stream]) -> None:
        """Write something, and measure until these streams have received a text."""
        for stream in streams:
            stream.awaited = text.encode()
        self._measure(title, partial(self._agent.put, path, body), streams)

    def _measure(self, title: str, start: Callable[[], object], streams: Sequence[Stream]) -> None:
        self._wait_until_idle()
        cpu, started = self._agent.cpu_seconds(), time.monotonic()
        start()
        for stream in streams:
            while stream.awaited:
                if time.monotonic() > started + 5 * DEADLINE_SECONDS:
                    raise SystemExit(f"{title}: not all streams have received it")
                self._read()
        seconds = time.monotonic() - started
        self._wait_until_idle()
        cpu = self._agent.cpu_seconds() - cpu
        print_row(
            f"{title} ({len(streams):,} streams)", f"{seconds:.2f}", f"{cpu:.3f}", f"{self._agent.resident_mb():.0f}"
        )

    def _read(self) -> None:
        for key, _ in self._selector.select(0.05):
            key.data.read()

    def _wait_until_idle(self) -> None:
        for _ in range(int(DEADLINE_SECONDS / IDLE_SECONDS)):
            cpu, end = self._agent.cpu_seconds(), time.monotonic() + IDLE_SECONDS
            while time.monotonic() < end:
                self._read()
            if self._agent.cpu_seconds() - cpu < IDLE_SECONDS / 10:
                return


def measure(agent: Agent, count: int, services: int, upstreams: int) -> None:
    """Print the table."""
    sidecars = Sidecars(agent)
    used = [[SHARED, *(f"s{(number + step) % services}" for step in range(1, 5))] for number in range(count)]
    for number, names in enumerate(used):
        sidecars.register(f"p{number}", f"s{number % services}", names)
    sidecars.register("wide", "wide", [f"u{number}" for number in range(upstreams)])
    print_header("change", "seconds", "CPU seconds", "memory, MB")
    streams = sidecars.connect("first configuration", [f"p{number}" for number in range(count)])
    sidecars.add_instance("an instance", "s0", [one for one, names in zip(streams, used, strict=True) if "s0" in names])
    sidecars.add_instance("an instance that all use", SHARED, streams)
    entry = {"Kind": "service-intentions", "Name": "s0", "Sources": [{"Name": "stranger", "Action": "deny"}]}
    sidecars.change("an intention", "/v1/config", entry, "stranger", streams[::services])
    wide = sidecars.connect(f"first configuration with {upstreams} upstreams", ["wide"])
    sidecars.add_instance(f"an instance of one of {upstreams} upstreams", "u0", wide)


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--streams", type=int, default=1000)
    parser.add_argument("--services", type=int, default=200, help="at least 5")
    parser.add_argument("--upstreams", type=int, default=500, help="of the last sidecar")
    parser.add_argument("--program", default="", help="such as the path of Consul")
    parser.add_argument("--profile", action="store_true")
    options = parser.parse_args()
    raise_file_limit()
    limits = f"rpc_max_conns_per_client = {CONNECTIONS}"
    if not options.program:  # Consul 1.21 refuses this key
        limits += " grpc_max_conns_per_client = 0"
    settings = f"ports {{ grpc = {GRPC_PORT} }} limits {{ {limits} }}"
    with tempfile.NamedTemporaryFile() as file:
        agent = Server(f"-hcl={settings}", program=options.program, profile=file.name if options.profile else "")
        try:
            measure(agent, options.streams, options.services, options.upstreams)
        finally:
            agent.stop()
        if options.profile:
            print_profile(file.name)


if __name__ == "__main__":
    main()
