"""
What datacenters that only dial out cost: an office with idle sites, and a read of a site beside one over C{wan=tls}.

    python -m benchmarks.closed_sites [--sites 10 100] [--idle 120] [--seconds 5] [--only idle|reads] [--files]

The idle sites have one server each, and run in memory. Only the time in the office's own callbacks counts. The reads
use real agents, and need wrk. A secured cluster of 100 sites may need an hour to start in one process; with
C{--files}, the sites have certificates from files, and exchange no roots.

The exit status is 1 if the office's costs grow faster than the number of sites, with a tolerance for noise, or if a
read costs over 1.25 of one over C{wan=tls}.
"""

import argparse
import gc
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from statistics import fmean
from typing import Any, NamedTuple
from unittest.mock import patch

from benchmarks.agents import HTTP_PORT
from benchmarks.load import run_wrk
from benchmarks.report import print_header, print_row
from benchmarks.secured import Connection, SecuredAgent, empty_datacenter, wait_for
from simulation.agents_tls import certificate_files
from txconsul.net.memory.stream import MemoryStream
from txconsul.testing import MemoryAgent, MemoryCluster

#: Simulated seconds after the last site has joined, in which the connections of the start close.
SETTLE_SECONDS = 180.0
#: How much more a site may cost among many than among few, and a read than one over C{wan=tls}.
GROWTH_MAX = 1.2
READ_RATIO_MAX = 1.25
CONNECTIONS = 16
VERIFIED = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)


class IdleCosts(NamedTuple):
    """Of the office's server. @ivar connections: on average. @ivar cpu: its share of a core."""

    connections: float
    cpu: float


class Stopwatch:
    """Adds up the CPU time of some calls, which may be nested."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self._is_running = False

    def call(self, function: Callable[..., object], /, *arguments: object, **keywords: object) -> None:
        """Call a function."""
        if self._is_running:
            function(*arguments, **keywords)
            return
        self._is_running = True
        began = time.process_time()
        function(*arguments, **keywords)
        self.seconds += time.process_time() - began
        self._is_running = False


@contextmanager
def timing(cluster: MemoryCluster, agent: MemoryAgent) -> Iterator[Stopwatch]:
    """Measure an agent's delayed calls, and its handling of received data."""
    watch, network = Stopwatch(), cluster.wire.hosts[agent.name]
    schedule, read = cluster.clock.schedule, MemoryStream._read

    def timed_schedule(process: Any, delay: float, function: Callable[..., object], *rest: Any) -> object:
        return schedule(process, delay, partial(watch.call, function) if process is network.clock else function, *rest)

    def timed_read(stream: MemoryStream) -> None:
        if stream.network is network:
            watch.call(read, stream)
        else:
            read(stream)

    with patch.object(cluster.clock, "schedule", timed_schedule), patch.object(MemoryStream, "_read", timed_read):
        yield watch


def idle_costs(sites: int, seconds: int, *, is_secured: bool) -> IdleCosts:
    """Start an office with sites, and measure it for some simulated seconds."""
    names = [f"dc{number}" for number in range(1, sites + 2)]
    cluster = MemoryCluster(datacenters=names, secure=is_secured, dial_out=names[1:])
    for agent in () if is_secured else cluster.servers:
        files = certificate_files((agent.configuration["datacenter"],))
        agent.configuration |= {"primary_datacenter": "dc1", "tls": {"internal_rpc": {**files, **VERIFIED}}}
    cluster.start()
    office = cluster["server1"]
    connections = []
    with timing(cluster, office) as watch:
        cluster.advance(SETTLE_SECONDS)
        gc.collect()
        gc.disable()  # the objects of all sites would count for whichever agent runs
        watch.seconds = 0.0
        for _ in range(seconds):
            cluster.advance(1)
            connections.append(len(cluster.wire.hosts[office.name].streams))
        gc.enable()
    headers = {"X-Consul-Token": cluster.management_token}
    for name in names:
        if (response := office.ask("PUT", f"/v1/kv/works?dc={name}", b"x", headers)).status != 200:
            raise SystemExit(f"the office does not reach {name}: {response.text}")
    for agent in cluster.servers:
        agent.kill()
    return IdleCosts(fmean(connections), watch.seconds / seconds)


def measure_idle(counts: list[int], seconds: int, *, is_secured: bool) -> bool:
    """Print the table for idle sites, and return whether the costs of a site stay as with the first number."""
    print_header("idle sites", "connections of the office", "for each site", "CPU, % of a core", "for each site")
    shares = []
    for sites in counts:
        costs = idle_costs(sites, seconds, is_secured=is_secured)
        share = IdleCosts(costs.connections / sites, costs.cpu / sites)
        shares.append(share)
        connections = f"{costs.connections:.0f}", f"{share.connections:.1f}"
        print_row(sites, *connections, f"{costs.cpu * 100:.2f}", f"{share.cpu * 100:.4f}")
    return all(later <= GROWTH_MAX * first for share in shares for first, later in zip(shares[0], share, strict=True))


def read_costs(seconds: int, transport: str, *, dials_out: bool) -> dict[str, float]:
    """Return the microseconds of both servers for a read of a key in the other datacenter, by who asks."""
    with empty_datacenter() as datacenter:
        settings: dict[str, Any] = {
            "acl": {},
            "ports": {"http": HTTP_PORT, "grpc_tls": -1},
            "performance": {"raft_multiplier": 1},
            "transports": {"wan": transport},
        }
        office = datacenter.add_agent(1, server=True, **settings)
        settings |= {"primary_datacenter": "dc1", "retry_join_wan": [office.host], "retry_interval_wan": "1s"}
        site = datacenter.add_agent(1, server=True, datacenter="dc2", retry_join=[], dial_out=dials_out, **settings)
        costs = {}
        for name, agent, path in (("office", office, "kv/bench?dc=dc2"), ("site", site, "kv/bench?dc=dc1")):
            wait_for(partial(_write, agent, path), "the first write")
            load = run_wrk(datacenter.agents, f"http://{agent.host}:{HTTP_PORT}/v1/{path}", CONNECTIONS, seconds)
            if load.failed:
                raise SystemExit(f"{load.failed} reads have failed")
            costs[name] = sum(load.cpu_seconds) / load.requests * 1e6
        return costs


def _write(agent: SecuredAgent, path: str) -> object:
    return Connection(agent.host, None, "").put(path, b"x" * 64)


def measure_reads(seconds: int) -> bool:
    """Print the table for reads, and return whether they are cheap enough."""
    print_header("a read from", "CPU with `wan=tls`, µs", "with `dial_out`, µs", "ratio")
    by_tls, by_dial_out = read_costs(seconds, "tls", dials_out=False), read_costs(seconds, "direct", dials_out=True)
    for name, cost in by_dial_out.items():
        print_row(f"the {name}", f"{by_tls[name]:.0f}", f"{cost:.0f}", f"{cost / by_tls[name]:.2f}")
    return all(cost <= READ_RATIO_MAX * by_tls[name] for name, cost in by_dial_out.items())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sites", type=int, nargs="+", default=[10, 100])
    parser.add_argument("--idle", type=int, default=120, help="simulated seconds for which idle sites are measured")
    parser.add_argument("--seconds", type=int, default=5, help="of each load with reads")
    parser.add_argument("--only", choices=("idle", "reads"))
    parser.add_argument("--files", action="store_true", help="idle sites with certificates from files")
    options = parser.parse_args()
    if options.only != "idle" and not shutil.which("wrk"):
        parser.error("no such program: wrk")
    are_reads_cheap = options.only == "idle" or measure_reads(options.seconds)
    is_proportional = options.only == "reads" or measure_idle(options.sites, options.idle, is_secured=not options.files)
    return 0 if are_reads_cheap and is_proportional else 1


if __name__ == "__main__":
    sys.exit(main())
