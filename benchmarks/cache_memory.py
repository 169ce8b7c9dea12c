"""
The memory of a client agent under reads that vary so much that they fill its caches, with TLS and ACLs.

    python -m benchmarks.cache_memory [--program txconsul] [--only cached,dns,...] [--requests 6000] [--max-bytes N]

The loads follow each other in one agent, and the last one mixes them all. Prints the agent's resident memory after
each, its peak, and what the caches report. The exit status is 3 if the peak is above 200 MB.

After that, 32 connections write and read values of 500 KB, and one lists them all. No cache limits that memory, so it
does not count for the exit status. With `--requests 0`, the caches are still empty then.
"""

import argparse
import base64
import http.client
import re
import signal
import socket
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from urllib.parse import quote

from benchmarks.agents import DNS_PORT, HTTP_PORT, memory_mb
from benchmarks.lifelike import BATCH, SERVICE_TOKEN, Operation, dns_query, set_instance, set_node
from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from benchmarks.secured import READ_CATALOG, Connection, Datacenter, RequestFailed, empty_datacenter, wait_for

LIMIT_MB = 200
#: Services with three instances; instances of the service C{big}; and tokens, each with rules of its own.
SERVICES, BIG_SERVICE, TOKENS = 2000, 300, 1500
#: Keys with a large value, and its bytes.
LARGE_KEYS, LARGE_BYTES = 40, 200_000
CONNECTIONS = 4
#: For the transfers at the end: the connections, the keys of each, and the bytes of a value.
TRANSFER_CONNECTIONS, TRANSFER_KEYS, TRANSFER_BYTES = 32, 2, 500_000

#: Makes the request with a number: a path after C{/v1/} with headers, or a DNS name with None.
Load = Callable[[int], tuple[str, dict[str, str] | None]]


def _filter(selector: str, number: int) -> str:
    return "filter=" + quote(f'{selector} != "x{number}"')


def _long_filter(number: int) -> str:
    patterns = [f'Service.ID not matches "(x{number}|y{part})[a-z]{{20}}"' for part in range(8)]
    return "filter=" + quote(" and ".join(patterns + [f"Service.Port != {port}" for port in range(60)]))


def _with_token(number: int) -> tuple[str, dict[str, str]]:
    return f"health/service/svc{number % SERVICES}?cached", {"X-Consul-Token": SERVICE_TOKEN % (number % TOKENS)}


def _with_headers(number: int) -> tuple[str, dict[str, str]]:
    headers = {f"X-{line}": str(number) for line in range(number % 40)}
    return f"kv/small/{number // 3 % 500}?a={number // 3}" + "&b" * (number % 100), headers | {
        "Accept-Encoding": "gzip"
    }


#: By name: the load, and by how much its number of requests is divided.
LOADS: dict[str, tuple[Load, int]] = {
    "cached": (lambda n: (f"catalog/service/svc{n % SERVICES}?cached&{_filter('ServiceID', n)}", {}), 1),
    "cached-empty": (lambda n: (f"catalog/service/none{n}?cached", {}), 1),
    "cached-big": (lambda n: (f"catalog/service/big?cached&{_filter('ServiceID', n)}", {}), 40),
    "cached-health": (lambda n: (f"health/service/svc{n % SERVICES}?cached&{_filter('Service.ID', n)}", {}), 1),
    "streamed": (lambda n: (f"health/service/{'svc' if n % 2 else 'none'}{n % (2 * SERVICES)}?index=1", {}), 1),
    "streamed-big": (lambda n: ("health/service/big?index=1", _with_token(n)[1]), 60),
    "large-values": (lambda n: (f"kv/large/{n % 4}?recurse&{_filter('Key', n)}&pretty", {}), 60),
    "health": (lambda n: (f"health/service/svc{n % SERVICES}?{_filter('Service.ID', n)}", {}), 1),
    "health-big": (lambda n: (f"health/service/big?{_filter('Service.ID', n)}", {"Accept-Encoding": "gzip"}), 40),
    "metadata": (lambda n: (f"catalog/service/meta?cached&{_filter('ServiceID', n)}", {}), 20),
    "chains": (lambda n: (f"discovery-chain/chain{n}?cached", {}), 2),
    "filters": (lambda n: (f"health/service/svc{n % SERVICES}?cached&{_long_filter(n)}", {}), 20),
    "tokens": (_with_token, 2),
    "headers": (_with_headers, 1),
    "dns": (lambda n: (f"{'v1.' * (n // SERVICES % 2)}svc{n % (2 * SERVICES)}.service.consul", None), 1),
}


def _operations() -> Iterable[Operation]:
    yield from map(set_node, range(BIG_SERVICE))
    for number in range(3 * SERVICES):
        yield from set_instance(number % BIG_SERVICE, f"svc{number // 3}")
    for node in range(BIG_SERVICE):
        yield from set_instance(node, "big")
    for node in range(30):
        service = {"Service": "meta", "Meta": {f"k{key}": f"v{key}" for key in range(60)}, "Tags": ["ab", "cd"] * 30}
        yield {"Service": {"Verb": "set", "Node": f"host{node}", "Service": {"ID": "meta", **service}}}
    for number in range(500):
        yield {"KV": {"Verb": "set", "Key": f"small/{number}", "Value": base64.b64encode(b"x" * 2500).decode()}}


class Setup:
    """A server with data, and a client agent. The constructor returns when they serve requests."""

    def __init__(self, datacenter: Datacenter, cache: dict[str, int]) -> None:
        self._token = token = datacenter.management
        settings = {
            "ports": {"http": HTTP_PORT, "grpc": -1, "grpc_tls": -1},
            "log_level": "warn",
            "telemetry": {"prometheus_retention_time": "1m", "disable_hostname": True},
        }
        server = datacenter.add_agent(1, server=True, agent_token=token, retry_join=[], **settings)
        self.client = datacenter.add_agent(1, server=False, agent_token=token, cache=cache, **settings)
        self._numbers = count()
        self._api = Connection(self.client.host, None, token)
        wait_for(lambda: self._api.put("kv/ready", b"x"), "the first write", 120)
        self._api.put("agent/token/dns", {"Token": token})
        with closing(Connection(server.host, None, token)) as api:
            operations = [*_operations()]
            for start in range(0, len(operations), BATCH):
                api.put("txn", operations[start : start + BATCH])
            for number in range(LARGE_KEYS):
                api.put(f"kv/large/{number % 4}/{number}", bytes([number]) * LARGE_BYTES)
            policy = api.put("acl/policy", {"Name": "catalog", "Rules": READ_CATALOG})
            for number in range(TOKENS):
                identities = [{"ServiceName": f"svc{number}-{other}"} for other in range(3)]
                fields = {"Policies": [{"ID": policy["ID"]}], "ServiceIdentities": identities}
                api.put("acl/token", {"SecretID": SERVICE_TOKEN % number, **fields})

    def run(self, loads: list[Load]) -> None:
        """Send one request of each load, each with a new number."""
        requests = [load(next(self._numbers)) for load in loads]
        with ThreadPoolExecutor(CONNECTIONS) as threads:
            [*threads.map(self._send, [requests[start::CONNECTIONS] for start in range(CONNECTIONS)])]

    def _send(self, requests: list[tuple[str, dict[str, str] | None]]) -> None:
        connection = http.client.HTTPConnection(self.client.host, HTTP_PORT, timeout=120)
        with closing(connection), socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(120)
            for name, headers in requests:
                if headers is None:
                    udp.sendto(dns_query(name), (self.client.host, DNS_PORT))
                    udp.recv(4096)
                    continue
                connection.request("GET", f"/v1/{name}", None, {"X-Consul-Token": self._token} | headers)
                response = connection.getresponse()
                body = response.read()
                if response.status != 200:
                    raise RequestFailed(f"{name[:100]}: {response.status} {body[:200]!r}")

    def transfer_values(self) -> int:
        """Write and read large values on many connections at once, and list them. Return the number of requests."""
        rounds = 10

        def transfer(number: int) -> None:
            with closing(Connection(self.client.host, None, self._token, timeout=120)) as api:
                for round in range(rounds):
                    path = f"/v1/kv/transfer/{number}/{round % TRANSFER_KEYS}"
                    api.send("PUT", path, bytes([round]) * TRANSFER_BYTES)
                    api.send("GET", path)

        with ThreadPoolExecutor(TRANSFER_CONNECTIONS) as threads:
            [*threads.map(transfer, range(TRANSFER_CONNECTIONS))]
        self._send([("kv/transfer/?recurse", {})])
        return 2 * rounds * TRANSFER_CONNECTIONS + 1

    def cache_sizes(self) -> str:
        """The caches with at least a megabyte."""
        connection = http.client.HTTPConnection(self.client.host, HTTP_PORT, timeout=120)
        with closing(connection):
            connection.request("GET", "/v1/agent/metrics?format=prometheus", None, {"X-Consul-Token": self._token})
            found = re.findall(r'cache_bytes{cache="(\w+)"} (\S+)', connection.getresponse().read().decode())
        sizes = sorted(((float(size) / 1e6, name) for name, size in found), reverse=True)
        return ", ".join(f"{name} {size:.0f}" for size, name in sizes if size >= 1)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="", help="measure this program, such as an earlier release")
    parser.add_argument("--only", default=",".join(LOADS), help="names of loads, separated by commas")
    parser.add_argument("--requests", type=int, default=6000, help="of a load with short responses")
    parser.add_argument("--max-bytes", type=int, help="the client agent's cache.max_bytes")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    chosen = {name: LOADS[name] for name in options.only.split(",")}
    runs = {name: [load] * (options.requests // divisor) for name, (load, divisor) in chosen.items()}
    if len(chosen) > 1:
        rounds = range(options.requests // 6)
        runs["mixed"] = [load for number in rounds for load, divisor in chosen.values() if number % divisor == 0]
    with empty_datacenter(options.program) as datacenter:
        setup = Setup(datacenter, {} if options.max_bytes is None else {"max_bytes": options.max_bytes})
        pid = setup.client.process.pid

        def megabytes(field: str) -> float:
            return memory_mb(pid, field) * (1 << 20) / 1e6

        def report(name: str, requests: int) -> None:
            print_row(name, requests, f"{megabytes('VmRSS'):.0f}", f"{megabytes('VmHWM'):.0f}", setup.cache_sizes())

        print_header("load", "requests", "resident MB", "peak MB", "caches, MB")
        for name, loads in {"idle": [], **runs}.items():
            setup.run(loads)
            report(name, len(loads))
        peak = megabytes("VmHWM")
        report("transfers", setup.transfer_values())
        return ABOVE_LIMIT if peak > LIMIT_MB else 0


if __name__ == "__main__":
    sys.exit(main())
