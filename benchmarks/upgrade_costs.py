"""A fixed amount of work across two datacenters, and what it costs at each stage of L{benchmarks.upgrade}."""

import itertools
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import Any, NamedTuple

from benchmarks.secured import Connection, Datacenter, SecuredAgent, wait_for

#: In each datacenter: the instances of the watched service, the proxies, and the changes of one measurement.
INSTANCES, PROXIES, CHANGES = 60, 20, 8
#: Before each change, so that the queries wait again.
PAUSE_SECONDS = 0.08
#: A mixed stage may cost so many times as much as the dearer pure one.
FACTOR_MAX = 2
_SERVER_PORT = 8300


class Cost(NamedTuple):
    """For one change: the bytes to and from all server ports, and the CPU time of all agents."""

    bytes: float
    cpu_ms: float


class Workload:
    """
    Each client agent has a watch, a cached read and proxies that use the other datacenter. The proxies have no Envoy:
    an agent follows the data of its registered proxies anyway.
    """

    def __init__(self, site: Datacenter, clients: Mapping[str, SecuredAgent], token: str) -> None:
        """
        Fill the catalogs, and register the proxies, each with its own token.

        @param clients: by datacenter.
        @param token: may write all nodes and services.
        """
        self._site, self._clients, self._token = site, clients, token
        self._ports = itertools.count(1000)
        self._proxy_tokens = [site.create_token(ServiceIdentities=[{"ServiceName": "app"}]) for _ in range(PROXIES)]
        for agent in clients.values():
            with closing(site.connect(agent)) as api:
                api.put("catalog/register", _registration("gateway", Service="gateway", Kind="mesh-gateway", Port=1))
                for number in range(INSTANCES):
                    api.put("catalog/register", _registration(f"shop{number}", Service="shop", Port=1))
        for dc in clients:
            self._register_proxies(dc)

    def _register_proxies(self, dc: str) -> None:
        """Register the proxies at a datacenter's client agent."""
        (other,) = self._clients.keys() - {dc}
        upstream = {"DestinationName": "db", "Datacenter": other, "LocalBindPort": 1, "MeshGateway": {"Mode": "remote"}}
        proxy = {"DestinationServiceName": "app", "Upstreams": [upstream]}
        with closing(self._site.connect(self._clients[dc])) as api:
            for port, token in enumerate(self._proxy_tokens, 21000):
                wait_for(lambda token=token: api.get("acl/token/self", token), "the token of a proxy")
                service = {"Kind": "connect-proxy", "Name": "app-sidecar-proxy", "Port": port, "Proxy": proxy}
                api.put("agent/service/register", {"ID": f"proxy{port}", **service}, token)

    def measure(self) -> dict[str, Cost]:
        """Return the cost of each kind of change: the lower of two, since a restart may still cause work."""
        wait_for(lambda: self._measure(self._change_watched, 1), "the first changes")
        return {
            kind: Cost(*map(min, self._measure(change, CHANGES), self._measure(change, CHANGES), strict=False))
            for kind, change in (("watched", self._change_watched), ("unrelated", self._change_unrelated))
        }

    def _measure(self, change: Callable[[str, list[Connection]], None], count: int) -> Cost:
        def repeat(dc: str, times: int) -> None:
            for _ in range(times):
                change(dc, connections[dc])

        with ExitStack() as stack:
            connections = {
                far: [stack.enter_context(closing(self._site.connect(agent, self._token))) for _ in range(3)]
                for far, agent in zip(reversed([*self._clients]), self._clients.values(), strict=True)
            }
            threads = stack.enter_context(ThreadPoolExecutor(2))
            list(threads.map(repeat, connections, (1, 1)))  # connects, and reads the indexes
            received, cpu_seconds = self._received_bytes(), self._cpu_seconds()
            list(threads.map(repeat, connections, (count, count)))
            cpu_seconds = self._cpu_seconds() - cpu_seconds
            size = sum(total - received.get(ends, 0) for ends, total in self._received_bytes().items())
        return Cost(size / (2 * count), 1000 * cpu_seconds / (2 * count))

    def _change_watched(self, dc: str, connections: list[Connection]) -> None:
        """Change one instance while a watch and a cached read wait for it."""
        port, (writer, *readers) = next(self._ports), connections

        def watch(api: Connection, mode: str) -> None:
            def has_port() -> bool:
                rows = api.get(f"health/service/shop?dc={dc}&index={api.index or 1}&wait=5s{mode}")
                return any(row["Service"]["Port"] == port for row in rows)

            wait_for(has_port, f"a change in {dc}")

        with ThreadPoolExecutor(2) as threads:
            watches = threads.map(watch, readers, ("", "&cached"))
            _set_port(writer, dc, "shop", port)
            list(watches)

    def _change_unrelated(self, dc: str, connections: list[Connection]) -> None:
        """Change a service that nobody reads."""
        _set_port(connections[0], dc, "job", next(self._ports))

    def _cpu_seconds(self) -> float:
        return sum(agent.cpu_seconds() for agent in self._site.agents)

    def _received_bytes(self) -> dict[tuple[str, str], int]:
        """Return the kernel's count for both ends of each open connection to a server port."""
        ends = [f"{end} {server.host}:{_SERVER_PORT}" for server in self._site.servers for end in ("src", "dst")]
        table = subprocess.check_output(["ss", "-tinHO", " or ".join(ends)], text=True)
        rows = re.findall(r"(\S+:\d+) +(\S+:\d+) .*bytes_received:(\d+)", table)
        if not rows:
            raise SystemExit("ss shows no connections to the servers")
        return {(near, far): int(count) for near, far, count in rows}


def _registration(node: str, **service: object) -> dict[str, Any]:
    return {"Node": node, "Address": "127.23.0.2", "Service": service}


def _set_port(api: Connection, dc: str, service: str, port: int) -> None:
    time.sleep(PAUSE_SECONDS)
    api.put("catalog/register", _registration(f"{service}0", Service=service, Port=port) | {"Datacenter": dc})


def excessive_costs(stages: Mapping[str, Cost]) -> Iterator[str]:
    """Describe the mixed stages that cost too much. The first and the last stage are the pure ones."""
    (_, old), *mixed, (_, new) = stages.items()
    for stage, cost in mixed:
        for name, value, pure in zip(("bytes", "CPU time"), cost, map(max, old, new, strict=False), strict=True):
            if value > FACTOR_MAX * pure:
                yield f"{stage}: {value / pure:.1f} times the {name} of the dearer pure stage"
