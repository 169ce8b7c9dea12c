"""
The cost of each transport beside C{direct}: for an idle member of a gossip pool, and for a request on each link.

    python -m benchmarks.transports [--members 100] [--processes 2] [--settle 5] [--idle 10] [--seconds 2]
        [--only idle|requests]

It needs wrk, and microsocks as the proxy. All traffic between agents is encrypted: gossip with a shared key where the
transport has no TLS, and calls with the agents' TLS.
"""

import argparse
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks import gossip_loopback
from benchmarks.agents import HTTP_PORT, Process, address, raise_file_limit
from benchmarks.load import Load, run_wrk
from benchmarks.report import print_header, print_row
from benchmarks.secured import Connection, SecuredAgent, empty_datacenter, wait_for

PROXY_ADDRESS = address(250), 1080
SETTINGS = {
    "direct": "direct",
    "twisted": "twisted",
    "tls": "tls",
    "proxy": "proxy url=socks5://{}:{}".format(*PROXY_ADDRESS),
}
#: For each link, the request that uses it, and the transports that can carry it. C{tls} carries only gossip.
REQUESTS = {
    "clients": ("read a key from a server", ("direct", "twisted")),
    "rpc": ("read a key through a client agent", ("direct", "twisted", "proxy")),
    "wan": ("read a key in another datacenter", ("direct", "twisted", "proxy")),
}
CONNECTIONS = 16


class Proxy(Process):
    """A SOCKS5 proxy. The constructor returns when it listens."""

    def __init__(self) -> None:
        host, port = PROXY_ADDRESS
        self.process = subprocess.Popen(["microsocks", "-i", host, "-p", str(port)], stderr=subprocess.DEVNULL)
        wait_for(lambda: socket.create_connection(PROXY_ADDRESS).close() is None, "the proxy")


def measure_idle(options: argparse.Namespace, proxy: Proxy) -> None:
    """Print the table for a gossip pool."""
    titles = (
        "CPU of an idle member, % of a core",
        "to direct",
        "proxy's CPU for each member, %",
        "growth of a member, MB",
    )
    print_header(f"`lan`, {options.members} members", *titles)
    cpu = {}
    for name, setting in SETTINGS.items():
        flags = ["--transport", setting, *(["--encrypt"] if name in ("direct", "twisted") else [])]
        figures = gossip_loopback.measure(
            options.members, options.processes, options.idle, flags, settling_seconds=options.settle, others=[proxy]
        )
        cpu[name] = figures.member_cpu
        proxy_cpu = f"{figures.others_cpu * 100:.3f}" if name == "proxy" else "-"
        ratio = f"{cpu[name] / cpu['direct']:.2f}"
        print_row(f"`{name}`", f"{cpu[name] * 100:.3f}", ratio, proxy_cpu, f"{figures.member_mb:.2f}")


@contextmanager
def agents_for(link: str, setting: str) -> Iterator[tuple[list[SecuredAgent], str]]:
    """Start the agents that a request needs. Yield them, and the URL of the request."""
    with empty_datacenter() as datacenter:
        changes = {
            "acl": {},
            "ports": {"http": HTTP_PORT, "grpc_tls": -1},
            "performance": {"raft_multiplier": 1},
            "transports": {link: setting},
        }
        first = server = datacenter.add_agent(1, server=True, **changes)
        if link == "rpc":
            first = datacenter.add_agent(1, server=False, **changes)
        elif link == "wan":
            changes |= {"primary_datacenter": "dc1", "retry_join_wan": [server.host], "retry_interval_wan": "1s"}
            first = datacenter.add_agent(1, server=True, datacenter="dc2", retry_join=[], **changes)
        path = "kv/bench?dc=dc1"
        wait_for(lambda: Connection(first.host, None, "").put(path, b"x" * 64), "the first write")
        yield datacenter.agents, f"http://{first.host}:{HTTP_PORT}/v1/{path}"


def microseconds(load: Load, cpu_seconds: float) -> float:
    """CPU time for each request."""
    return cpu_seconds / load.requests * 1e6


def measure_requests(seconds: int, proxy: Proxy) -> None:
    """Print the table for requests. Only the link of a row has another transport than C{direct}."""
    print_header("link", "request", "transport", "CPU of all agents, µs", "to direct", "CPU of the proxy, µs", "failed")
    for link, (request, names) in REQUESTS.items():
        cpu = {}
        for name in names:
            with agents_for(link, SETTINGS[name]) as (agents, url):
                load = run_wrk([proxy, *agents], url, CONNECTIONS, seconds)
            cpu[name] = microseconds(load, sum(load.cpu_seconds[1:]))
            proxy_cpu = f"{microseconds(load, load.cpu_seconds[0]):.0f}" if name == "proxy" else "-"
            ratio = f"{cpu[name] / cpu['direct']:.2f}"
            print_row(f"`{link}`", request, f"`{name}`", f"{cpu[name]:.0f}", ratio, proxy_cpu, load.failed)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--members", type=int, default=100)
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--settle", type=float, default=5.0, help="seconds between the join and the measurement")
    parser.add_argument("--idle", type=float, default=10.0, help="seconds for which the pool is measured")
    parser.add_argument("--seconds", type=int, default=2, help="of each load with requests")
    parser.add_argument("--only", choices=("idle", "requests"))
    options = parser.parse_args()
    if missing := [program for program in ("wrk", "microsocks") if not shutil.which(program)]:
        parser.error(f"no such program: {', '.join(missing)}")
    raise_file_limit()
    proxy = Proxy()
    try:
        if options.only != "requests":
            measure_idle(options, proxy)
        if options.only != "idle":
            measure_requests(options.seconds, proxy)
    finally:
        proxy.kill()
    return 0


if __name__ == "__main__":
    sys.exit(main())
