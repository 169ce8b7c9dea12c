"""
Many client agents and three servers: the time to join, the CPU use when idle, and the connections of each server.

    python -m benchmarks.clients [--clients 200] [--processes 4] [--settle 30] [--seconds 60] [--restart]
                                 [--profile FILE]

Each process runs several complete agents. Each agent has its own loopback address and one service, and all start at
the same moment.
"""

import argparse
import json
import os
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from cProfile import Profile
from dataclasses import replace
from pathlib import Path
from typing import Any

from benchmarks.agents import DEADLINE_SECONDS, Agent, Worker, address
from benchmarks.cluster import Cluster
from benchmarks.load import cpu_seconds_since
from benchmarks.report import print_header, print_row
from benchmarks.secured import wait_for
from txconsul.agent.environment import this_process
from txconsul.agent.lifecycle.agent import Agent as ClientAgent
from txconsul.agent.server.stores import on_disk
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration.flags import agent_flags
from txconsul.net.direct import DirectNetwork
from txconsul.system.process.own_process import monotonic

#: A client agent chooses a new server every two to three minutes.
SPREADING_SECONDS = 240.0
SERVER_PORT = 8300


def serve(addresses: list[str], servers: list[str], directory: Path, profile: str) -> None:
    """The main function of a worker process. Its commands are C{start}, C{idle} and C{end}; the last two profile."""
    from twisted.internet import reactor as installed
    from twisted.internet.stdio import StandardIO
    from twisted.protocols.basic import LineReceiver

    reactor: Any = installed
    monotonic(reactor)
    environment = this_process()
    files = environment.begin()
    environment = replace(environment, begin=lambda: files)  # the process is set up only once
    network = DirectNetwork(reactor)
    profiler = Profile()

    def start(host: str) -> None:
        data = directory / host
        data.mkdir()
        service = 'service { name = "web" port = 80 }'
        flags = [f"-bind={host}", f"-client={host}", f"-node=client-{host.replace('.', '-')}", f"-data-dir={data}"]
        join_flags = [f"-retry-join={server}" for server in servers]
        configuration = load_and_validate(agent_flags([*flags, *join_flags, f"-hcl={service}"]), reactor)
        stores = on_disk(configuration.data_dir, reactor, configuration.node_id, None)
        ClientAgent(configuration, stores, network, environment, _exit_on_failure).startService()

    class Commands(LineReceiver):  # type: ignore[misc]
        delimiter = b"\n"

        def lineReceived(self, line: bytes) -> None:
            if line == b"start":
                for host in addresses:
                    reactor.callLater(0, start, host)
            elif line == b"idle" and profile:
                profiler.enable()
            elif line == b"end" and profile:
                profiler.disable()
                profiler.dump_stats(profile)
            print("done", flush=True)

        def connectionLost(self, reason: Any = None) -> None:
            os._exit(0)

    StandardIO(Commands())
    print("ready", flush=True)
    reactor.run()


def _exit_on_failure(reason: object) -> None:
    print(reason, file=sys.stderr, flush=True)
    os._exit(1)


def count_healthy_clients(server: Agent) -> int:
    """The number of client agents that are alive in the catalog and have their service."""
    return len(json.loads(server.get("/v1/health/service/web?passing&stale")))


def format_connections(servers: list[Agent]) -> str:
    """The number of RPC connections from client agents to each server, separated by commas."""
    hosts = {server.host for server in servers}
    counts: Counter[str] = Counter()
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        local, remote, state = line.split()[1:4]
        host, port = _parse_address(local)
        if state == "01" and port == SERVER_PORT and host in hosts and _parse_address(remote)[0] not in hosts:
            counts[host] += 1
    return ", ".join(str(counts[server.host]) for server in servers)


def _parse_address(field: str) -> tuple[str, int]:
    host, port = field.split(":")
    return ".".join(str(byte) for byte in reversed(bytes.fromhex(host))), int(port, 16)


def send_to_all(workers: list[Worker], command: str) -> None:
    """Send a command to each worker, and wait until it has confirmed it."""
    for worker in workers:
        worker.send(command)
        worker.receive()


def measure(servers: list[Agent], workers: list[Worker], clients: int, settle: float, seconds: float) -> None:
    """Start the client agents, and print the table."""
    for worker in workers:
        worker.receive()
    processes, split = [*workers, *servers], len(workers)
    before, started = [process.cpu_seconds() for process in processes], time.monotonic()
    send_to_all(workers, "start")
    wait_for(lambda: count_healthy_clients(servers[0]) == clients, "all client agents", 10 * DEADLINE_SECONDS)
    elapsed, cpu = time.monotonic() - started, cpu_seconds_since(processes, before)
    print_header("what", "measured")
    print_row(f"until the catalog has all {clients} with their services", f"{elapsed:.1f} s")
    print_row("CPU time for that: client agents; servers", f"{sum(cpu[:split]):.1f} s; {sum(cpu[split:]):.1f} s")
    time.sleep(settle)
    send_to_all(workers, "idle")
    before = [process.cpu_seconds() for process in processes]
    time.sleep(seconds)
    percents = [100 * cpu / seconds for cpu in cpu_seconds_since(processes, before)]
    send_to_all(workers, "end")
    print_row("an idle client agent", f"{sum(percents[:split]) / clients:.2f} % of a core")
    print_row("a server meanwhile", f"{min(percents[split:]):.1f} to {max(percents[split:]):.1f} % of a core")
    print_row("client agents connected to each server", format_connections(servers))


def restart_follower(servers: list[Agent]) -> None:
    """Kill and restart a follower, and print how the connections spread over the servers again."""
    servers[-1].kill()
    servers[-1].start()
    for step in range(1, 9):
        time.sleep(SPREADING_SECONDS / 8)
        print_row(f"the same {step * SPREADING_SECONDS / 8:.0f} s after a restart", format_connections(servers))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=200)
    parser.add_argument("--processes", type=int, default=4)
    parser.add_argument("--settle", type=float, default=30.0, help="seconds after the join until agents count as idle")
    parser.add_argument("--seconds", type=float, default=60.0, help="how long the idle agents are measured")
    parser.add_argument("--restart", action="store_true", help="restart a server at the end, and watch the connections")
    parser.add_argument("--profile", metavar="FILE", default="", help="profile the first process while it is idle")
    parser.add_argument("--serve", nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        addresses, servers, directory = options.serve
        serve(addresses.split(","), servers.split(","), Path(directory), options.profile)
        return 0
    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="txconsul-bench-"))
        cluster, workers = Cluster(), []
        stack.callback(cluster.stop)
        servers = ",".join(server.host for server in cluster.servers)
        for first in range(options.processes):
            addresses = ",".join(address(1000 + number) for number in range(first, options.clients, options.processes))
            profile = "" if first else options.profile
            workers.append(Worker("clients", "--serve", addresses, servers, directory, "--profile", profile))
            stack.callback(workers[-1].kill)
        measure(cluster.servers, workers, options.clients, options.settle, options.seconds)
        if options.restart:
            restart_follower(cluster.servers)
    return 0


if __name__ == "__main__":
    sys.exit(main())
