"""
What the record of calls costs Envoy, a Python service and the leader.

    python -m benchmarks.observed_calls [--only TABLE] [--previous PROGRAM] [--requests N] [--pairs N]

envoy: the CPU time of two sidecars, one with txconsul_observe_calls. They get the same requests in turns, over one
connection and then each over a new one.

python: the CPU time of a FastAPI application under connect uvicorn, beside the same under an earlier release, which
--previous names. Its environment needs uvicorn and FastAPI. Both get their requests in turns, over one connection.

leader: a server with one instance for each five pairs, four on each node, and ten of each service. Each node sends its
report by RPC: first with new callers, which are written, and then as in each later minute. Then half of
the pairs get an intention, and the commands that read the record are timed.

routes: the same with 6,000 pairs, 300 services and a transparent proxy. A third of the services have a failover, a
third a splitter, and one router leads to all.

jobs: the log entries of a cluster in memory in which 1,000 jobs that never report end in an hour. With fewer pairs,
these two tables are smaller too.
"""

import argparse
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec

from benchmarks.agents import HTTP_PORT, address, cpu_seconds, program_command, program_environment
from benchmarks.native import APPLICATION, caller_context
from benchmarks.report import print_header, print_row
from benchmarks.timed_agent import TimedAgent
from tests.mesh.harness import Cluster, new_address
from tests.mesh.harness.agent import new_directory
from tests.real.process import until
from txconsul.features.calls import storage
from txconsul.records.mesh.call_constants import PATH, REPORT_PATH, SETTING
from txconsul.testing import MemoryCluster

ROUNDS, RPC_PORT = 10, 8300
SERVICES = "spiffe://a.consul/ns/default/dc/dc1/svc/"
CALLERS_OF_INSTANCE, INSTANCES_OF_NODE, INSTANCES_OF_SERVICE = 5, 4, 10
COMMANDS = (
    "intention observed service-0",
    "intention observed",
    "intention observed -default-policy=deny",
    "intention observed -unused=1h",
    "intention create -dry-run -deny * service-0",
    "intention create -dry-run -deny * *",
    "history -source service-1",
)


def status(connection: HTTPConnection) -> int:
    connection.request("GET", "/orders/7")
    with connection.getresponse() as response:
        response.read()
        return response.status


def compare(title: str, servers: list[tuple[int, Any]], context: Any, requests: int, *, reconnects: bool) -> None:
    """Print the CPU time of a request at two servers, each a process ID and an address, and the second's ratio."""

    def is_served(place: Any) -> bool:
        with suppress(OSError, HTTPException), closing(HTTPSConnection(*place, context=context)) as connection:
            return status(connection) == 200
        return False

    def cost(pid: int, place: Any) -> float:
        with closing(HTTPSConnection(*place, context=context)) as kept:
            assert status(kept) == 200
            start = cpu_seconds(pid)
            for _ in range(count := max(requests // ROUNDS, 1)):
                assert is_served(place) if reconnects else status(kept) == 200
            return (cpu_seconds(pid) - start) / count * 1e6

    for _, place in servers:
        until(lambda place=place: is_served(place), lambda: "a server does not respond")
    rounds = [[cost(*server) for server in servers] for _ in range(ROUNDS + 1)][1:]
    ratios = [second / first for first, second in rounds]
    medians = (f"{statistics.median(column):.0f}" for column in zip(*rounds, strict=True))
    print_row(title, *medians, f"{statistics.median(ratios):.3f}", f"{min(ratios):.2f} to {max(ratios):.2f}")


def measure_envoy(cluster: Cluster, context: Any, requests: int) -> None:
    print_header("Envoy's CPU µs", "without", "with the setting", "ratio", "range")
    for protocol, count in ("http", requests), ("tcp", requests // 4):
        servers = []
        for observes in False, True:
            cluster.allow("shop", name := f"{protocol}-{int(observes)}")
            service = cluster.service(name, protocol, proxy={"Config": {SETTING: observes}})
            servers.append((service.envoy.process.popen.pid, service.address))
        title = "an HTTP request" if protocol == "http" else "a TCP connection"
        compare(title, servers, context, count, reconnects=protocol == "tcp")
        until(lambda name=name: cluster.agent.call("GET", f"{PATH}?destination={name}")["Calls"], lambda: "no report")


def measure_python(cluster: Cluster, context: Any, requests: int, previous: str) -> None:
    print_header("a Python service's CPU µs", "previous", "this", "ratio", "range")
    (directory := new_directory()).joinpath("main.py").write_text(APPLICATION)
    servers = []
    for name, program in ("previous", previous), ("this", ""):
        cluster.write(Kind="service-defaults", Name=name, Protocol="http")
        cluster.allow("shop", name)
        place, variables = new_address(), {"PYTHONPATH": "", **program_environment(program)}
        options = f"--app-dir={directory}", f"--host={place.host}", f"--port={place.port}", "--no-access-log"
        own = program_command(program) if program else (sys.executable, "-u", "-m", "txconsul")  # not forked either
        command = *own, "connect", "uvicorn", f"-service={name}", "--", "main:app", *options
        process = cluster.start_program(name, *command, env=variables | cluster.agent.environment(cluster.token(name)))
        servers.append((process.popen.pid, place))
    compare("an HTTP request", servers, context, requests, reconnects=False)
    until(lambda: cluster.agent.call("GET", f"{PATH}?destination=this")["Calls"], lambda: "no report")


class Leader:
    """A server with a catalog, and the reports of its nodes."""

    def __init__(self, directory: Path, pairs: int, instances_of_service: int) -> None:
        settings = {"node_name": "leader", "bind_addr": address(1), "server": True, "bootstrap": True}
        self.agent = TimedAgent(directory, settings | {"ports": {"dns": -1, "grpc_tls": -1}}, stacks=True)
        self._instances = range(pairs // CALLERS_OF_INSTANCE)
        self._services = max(len(self._instances) // instances_of_service, 1)
        self._nodes = [self._instances[at : at + INSTANCES_OF_NODE] for at in self._instances[::INSTANCES_OF_NODE]]

    def ask(self, method: str, path: str, body: object = None) -> Any:
        with closing(HTTPConnection(self.agent.host, HTTP_PORT)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else None

    def is_up(self) -> bool:
        with suppress(OSError):
            return bool(self.ask("GET", "/v1/status/leader"))
        return False

    def _service(self, instance: int) -> str:
        return f"service-{instance % self._services}"

    def _caller(self, instance: int, number: int) -> str:
        """Return an ID that differs from those of the service's other instances."""
        copy, service = divmod(instance, self._services)
        return f"{SERVICES}service-{service + copy * CALLERS_OF_INSTANCE + number}"

    def register(self) -> None:
        for number, instances in enumerate(self._nodes):
            node = {"Node": f"node-{number}", "Address": f"10.1.{number // 250}.{number % 250}"}
            services = [
                {"ID": f"i{one}", "Service": self._service(one), "Port": 80, "Connect": {"Native": True}}
                for one in instances
            ]
            operations = [{"Service": {"Verb": "set", "Node": node["Node"], "Service": one}} for one in services]
            assert self.ask("PUT", "/v1/txn", [{"Node": {"Verb": "set", "Node": node}}, *operations])

    def report(self) -> None:
        with socket.create_connection((self.agent.host, RPC_PORT)) as connection:
            connection.sendall(b"\0")
            for number, instances in enumerate(self._nodes):
                watched = [
                    {"Instance": f"i{one}", "Destination": self._service(one), "Seconds": 1e6} for one in instances
                ]
                calls = [
                    {**place, "CallerURI": self._caller(one, caller), "Allowed": True, "Count": 9}
                    for one, place in zip(instances, watched, strict=True)
                    for caller in range(CALLERS_OF_INSTANCE)
                ]
                report = {"Datacenter": "dc1", "Node": f"node-{number}", "Watched": watched, "Calls": calls}
                header = {"ServiceMethod": "Intention.ReportCalls", "Seq": number}
                connection.sendall(msgspec.msgpack.encode(header) + msgspec.msgpack.encode(report))
                reply = connection.recv(1 << 16)
                assert b"Unknown" in reply and b"Instance" not in reply, reply

    def allow_half(self) -> None:
        """Write intentions for half of each service's callers."""
        for service in range(self._services):
            callers = range(service, service + CALLERS_OF_INSTANCE * INSTANCES_OF_SERVICE // 2)
            sources = [{"Name": f"service-{caller}", "Action": "allow"} for caller in callers]
            entry = {"Kind": "service-intentions", "Name": self._service(service), "Sources": sources}
            assert self.ask("PUT", "/v1/config", entry)

    def add_routes(self) -> None:
        """Write failovers, splitters and a router, and register a transparent proxy."""
        names = [self._service(number) for number in range(self._services)]
        routes = [{"Match": {"HTTP": {"PathPrefix": f"/{name}"}}, "Destination": {"Service": name}} for name in names]
        entries: list[dict[str, Any]] = [{"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}]
        for first, second, third in zip(names[::3], names[1::3], names[2::3], strict=False):
            splits = [{"Weight": 90}, {"Weight": 10, "Service": first}]
            entries.append({"Kind": "service-resolver", "Name": first, "Failover": {"*": {"Service": second}}})
            entries.append({"Kind": "service-splitter", "Name": third, "Splits": splits})
        for entry in *entries, {"Kind": "service-router", "Name": "front", "Routes": routes}:
            assert self.ask("PUT", "/v1/config", entry)
        proxy = {"DestinationServiceName": "web", "Mode": "transparent"}
        service = {"Service": "web-proxy", "Kind": "connect-proxy", "Port": 80, "Proxy": proxy}
        assert self.ask("PUT", "/v1/catalog/register", {"Node": "web", "Address": "10.2.0.1", "Service": service})

    def rows(self, rehearsal: object = None, period: int = 0) -> int:
        page, count = {"Next": ""}, 0
        while "Next" in page:
            page = self.ask("POST" if rehearsal else "GET", f"{PATH}?period={period}&after={page['Next']}", rehearsal)
            count += len(page["Calls"])
        return count


def measure_commands(leader: Leader) -> None:
    """Print the CPU time that each command costs its own process and the leader."""
    print_header("command", "its CPU s", "the leader's", "lines", "exit status")
    environment = program_environment("") | {"CONSUL_HTTP_ADDR": f"{leader.agent.host}:{HTTP_PORT}"}
    for words in COMMANDS:
        own, of_leader = sum(os.times()[2:4]), leader.agent.cpu_seconds()
        done = subprocess.run([*program_command(""), *words.split()], env=environment, capture_output=True)
        seconds = sum(os.times()[2:4]) - own, leader.agent.cpu_seconds() - of_leader
        print_row(f"`{words}`", *(f"{one:.2f}" for one in seconds), done.stdout.count(b"\n"), done.returncode)


def measure_leader(pairs: int, *, has_routes: bool = False) -> None:
    print_header(
        "the leader, with routes" if has_routes else "the leader", "CPU s", "longest turn ms", "memory MiB", "rows"
    )
    with tempfile.TemporaryDirectory() as directory:
        leader = Leader(Path(directory), pairs, 4 if has_routes else INSTANCES_OF_SERVICE)
        agent = leader.agent

        def measure(title: str, work: Callable[[], int | None]) -> None:
            agent.read_longest_turn()
            start, rows = agent.cpu_seconds(), work()
            seconds, (turn, stacks) = agent.cpu_seconds() - start, agent.read_longest_turn()
            print_row(title, f"{seconds:.2f}", f"{turn * 1000:.0f}", f"{agent.resident_mb():.0f}", rows or "")
            if turn > 0.025:
                print(stacks, file=sys.stderr)

        try:
            until(leader.is_up, agent.log.read_text)
            measure("the catalog", leader.register)
            if has_routes:
                leader.add_routes()
            measure("the first reports", leader.report)
            measure("the reports of one minute", leader.report)
            measure("a list of all calls", leader.rows)
            measure("a rehearsal of default deny", lambda: leader.rows({"DefaultPolicy": "deny"}))
            measure("a rehearsal that cuts off nobody", lambda: leader.rows({"DefaultPolicy": "allow"}))
            measure("all that the callers may need", lambda: leader.rows(period=3600))
            measure("a minute with one review", lambda: time.sleep(min(60, pairs / 1000)))
            leader.allow_half()
            measure_commands(leader)
        finally:
            agent.kill()


def count_entries(names: list[str], *, has_reports: bool) -> int:
    """Return the log entries of the record while some jobs run, one after the other, each for 3 of 3.6 seconds."""
    cluster = MemoryCluster(1, 0).start()

    def register(name: str) -> None:
        service = {"Name": name, "Port": 80, "Connect": {"Native": True}}
        assert cluster["server1"].ask("PUT", "/v1/agent/service/register", service).status == 200

    try:
        cluster.advance(5)
        register("db")
        with patch.object(storage, "metadata_request", wraps=storage.metadata_request) as writes:
            for name in names:
                if has_reports:
                    assert cluster["server1"].ask("POST", REPORT_PATH, {"Service": "db", "ID": "db"}).json()
                register(name)
                cluster.advance(3)
                assert cluster["server1"].ask("PUT", f"/v1/agent/service/deregister/{name}").status == 200
                cluster.advance(0.6)
            cluster.advance(60)
        return writes.call_count
    finally:
        cluster.stop()


def measure_jobs(jobs: int) -> None:
    print_header(f"log entries for {jobs:,} silent jobs", "nothing reports", "another service reports")
    for title, different in ("each with a new name", jobs), ("with ten names", 10):
        names = [f"job-{number % different}" for number in range(jobs)]
        print_row(title, *(count_entries(names, has_reports=has_reports) for has_reports in (False, True)))


def main() -> None:
    """Print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=("envoy", "python", "leader", "routes", "jobs"), help="one of the tables")
    parser.add_argument("--previous", default="", help="the program of an earlier release; by default this one")
    parser.add_argument("--requests", type=int, default=10_000, help="for each server")
    parser.add_argument("--pairs", type=int, default=100_000, help="of callers and destinations")
    options = parser.parse_args()
    if options.only in (None, "envoy", "python"):
        cluster = Cluster()
        try:
            cluster.start()
            context = caller_context(cluster, new_directory())
            if options.only != "python":
                measure_envoy(cluster, context, options.requests)
            if options.only != "envoy":
                measure_python(cluster, context, options.requests, options.previous)
        finally:
            cluster.stop_programs()
            cluster.stop()
    if options.only in (None, "leader"):
        measure_leader(options.pairs)
    if options.only in (None, "routes"):
        measure_leader(min(options.pairs, 6000), has_routes=True)
    if options.only in (None, "jobs"):
        measure_jobs(min(options.pairs // 20, 1000))


if __name__ == "__main__":
    main()
