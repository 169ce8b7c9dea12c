"""
One request, repeated at one server with its data on disk and without TLS and ACLs: the best case for caches.

    python -m benchmarks.server [--program consul] [--seconds 6] [--only kv-get,kv-put,...] [--profile kv-put]

Prints the server's CPU time per request, the rate and the latency. The exit status is 1 if a request failed.
Needs wrk and dnsperf.
"""

import argparse
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable

from benchmarks.agents import Server, raise_file_limit, registration
from benchmarks.load import PUT_SCRIPT, Load, run_dnsperf, run_wrk, service_questions
from benchmarks.report import print_header, print_profile, print_row
from benchmarks.watchers import Watchers

#: Blocking queries that wait for one key.
WATCHERS = 2000

#: Loads a server for some seconds.
Workload = Callable[[Server, int], Load]


def get(path: str) -> Workload:
    """GET requests on 64 connections."""
    return lambda server, seconds: run_wrk([server], server.url + path, 64, seconds)


def put(connections: int) -> Workload:
    """Writes of keys on that many connections."""
    return lambda server, seconds: run_wrk([server], server.url, connections, seconds, PUT_SCRIPT)


def query_dns(server: Server, seconds: int) -> Load:
    """A and SRV queries for one service."""
    return run_dnsperf([server], server.host, service_questions("web.service.consul"), seconds)


def wake_watchers(server: Server, seconds: int) -> Load:
    """Let blocking queries wait for a key for some seconds. Then write it, and measure until all have the response."""
    path = "/v1/kv/bench/watched"
    server.put(path, 0)
    index = json.loads(server.get(path))[0]["ModifyIndex"]
    watchers = Watchers(server, WATCHERS)
    watchers.send(path)
    watchers.read_responses()
    watchers.send(f"{path}?index={index}&wait=10m")
    time.sleep(seconds)
    too_early = watchers.count_readable()
    before, started = server.cpu_seconds(), time.monotonic()
    server.put(path, 1)
    watchers.read_responses()
    load = Load(WATCHERS, too_early, [server.cpu_seconds() - before], WATCHERS / (time.monotonic() - started))
    watchers.close()
    return load


WORKLOADS = {
    "kv-get": get("/v1/kv/bench/1"),
    "kv-get-stale": get("/v1/kv/bench/1?stale"),
    "kv-get-consistent": get("/v1/kv/bench/1?consistent"),
    "health-service": get("/v1/health/service/web?passing"),
    "catalog-services": get("/v1/catalog/services"),
    "kv-put": put(64),
    "kv-put-256": put(256),
    "dns": query_dns,
    "watchers": wake_watchers,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="", help="measure this program, such as Consul")
    parser.add_argument("--seconds", type=int, default=6)
    parser.add_argument("--only", default=",".join(WORKLOADS))
    parser.add_argument("--profile", choices=list(WORKLOADS), help="run only this workload, and profile the server")
    options = parser.parse_args()
    raise_file_limit()
    profile = os.path.join(tempfile.mkdtemp(), "profile") if options.profile else ""
    server, failed = Server(profile=profile, program=options.program), 0
    try:
        for number in range(10):
            server.put("/v1/catalog/register", registration(number))
        print_header("request", "CPU µs", "requests/s", "p99 ms", "failed")
        for name in (options.profile or options.only).split(","):
            load = WORKLOADS[name](server, options.seconds)
            failed += load.failed
            print_row(name, f"{load.cpu_us:,.1f}", f"{load.rate:,.0f}", load.format_p99(), load.failed)
    finally:
        server.stop()
    if profile:
        print_profile(profile)
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
