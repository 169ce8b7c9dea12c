"""
A large catalog: how fast it is loaded, and what a read of one service costs before and after.

    python -m benchmarks.catalog [--nodes 5000] [--services 10] [--names 5000] [--checks] [--seconds 4]

The reads are for a service with ten instances. The catalog is loaded through C{/v1/txn} on a few connections, with the
largest transactions that Consul allows. Needs wrk and dnsperf.
"""

from __future__ import annotations

import argparse
import http.client
import json
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

from benchmarks.agents import HTTP_PORT, Server, registration
from benchmarks.load import run_dnsperf, run_wrk, service_questions

#: The most operations that Consul allows in one transaction.
OPERATIONS_MAX = 128
#: Connections that load the catalog.
CONNECTIONS = 4


def operations(node: int, services: int, names: int, checks: bool) -> Iterator[dict[str, Any]]:
    """The operations that register one node with its services."""
    name = f"host{node:05}"
    yield {"Node": {"Verb": "set", "Node": {"Node": name, "Address": f"10.{node >> 8}.{node & 255}.1"}}}
    for number in range(services):
        service = f"service{(node * services + number) % names}"
        instance = {"ID": f"{service}-{number}", "Service": service, "Port": 8000 + number, "Tags": ["v1", "prod"]}
        yield {"Service": {"Verb": "set", "Node": name, "Service": instance}}
        if checks:
            check = {
                "Node": name,
                "CheckID": instance["ID"],
                "Name": "c",
                "Status": "passing",
                "ServiceID": instance["ID"],
            }
            yield {"Check": {"Verb": "set", "Check": check}}


def transactions(nodes: int, services: int, names: int, checks: bool) -> Iterator[bytes]:
    """Bodies for C{/v1/txn}, with whole nodes in each."""
    batch: list[dict[str, Any]] = []
    for node in range(nodes):
        node_operations = list(operations(node, services, names, checks))
        if len(batch) + len(node_operations) > OPERATIONS_MAX:
            yield json.dumps(batch).encode()
            batch = []
        batch += node_operations
    yield json.dumps(batch).encode()


def send_transactions(server: Server, bodies: list[bytes]) -> tuple[float, float]:
    """Send the transactions. @return: seconds, and CPU seconds of the server."""
    remaining = iter(bodies)
    lock = threading.Lock()
    failed: list[bytes] = []

    def work() -> None:
        connection = http.client.HTTPConnection(server.host, HTTP_PORT, timeout=60)
        while not failed:
            with lock:
                body = next(remaining, None)
            if body is None:
                return
            connection.request("PUT", "/v1/txn", body)
            response = connection.getresponse()
            content = response.read()
            if response.status != 200:
                failed.append(content)

    before, started = server.cpu_seconds(), time.monotonic()
    threads = [threading.Thread(target=work) for _ in range(CONNECTIONS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failed:
        raise SystemExit(f"a transaction failed: {failed[0][:500]!r}")
    return time.monotonic() - started, server.cpu_seconds() - before


def measure_reads(server: Server, seconds: int) -> dict[str, float]:
    """CPU microseconds per request, for each kind of read."""
    return {
        "health-service": run_wrk([server], f"{server.url}/v1/health/service/web?passing", 64, seconds).cpu_us,
        "catalog-service": run_wrk([server], f"{server.url}/v1/catalog/service/web", 64, seconds).cpu_us,
        "dns": run_dnsperf([server], server.host, service_questions("web.service.consul"), seconds).cpu_us,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=5000)
    parser.add_argument("--services", type=int, default=10)
    parser.add_argument("--names", type=int, default=5000)
    parser.add_argument("--checks", action="store_true")
    parser.add_argument("--seconds", type=int, default=4)
    options = parser.parse_args()
    bodies = list(transactions(options.nodes, options.services, options.names, options.checks))
    server = Server()
    try:
        for number in range(10):
            server.put("/v1/catalog/register", registration(number))
        few = measure_reads(server, options.seconds)
        elapsed, cpu = send_transactions(server, bodies)
        count = options.nodes * options.services
        print(
            f"{options.nodes} nodes and {count} services in {elapsed:.1f} s: {count / elapsed:,.0f} registrations/s,",
            end=" ",
        )
        print(f"{cpu / count * 1e6:.0f} CPU us each, {server.resident_mb():.0f} MB resident")
        nodes, services = (json.loads(server.get(f"/v1/catalog/{what}")) for what in ("nodes", "services"))
        print(f"the catalog lists {len(nodes)} nodes and {len(services)} names of services")
        many = measure_reads(server, options.seconds)
        for name, before in few.items():
            print(
                f"{name}: {before:.1f} CPU us with 10 services, {many[name]:.1f} now, {many[name] / before:.2f} times"
            )
    finally:
        server.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
