"""
Varied requests at a server and through a client agent, with TLS, encrypted gossip and ACLs.

    python -m benchmarks.lifelike [--program consul] [--only kv-one,health-client,...] [--seconds 3]
                                  [--keys 100000] [--services 5000]

Requests have the token of an application, and ask for gzip as Go's client does. Prints the CPU time of both agents per
request, and their memory. The exit status is 1 if a request failed. Needs wrk, dnsperf and h2load.
"""

import argparse
import base64
import itertools
import random
import resource
import selectors
import signal
import socket
import struct
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from threading import Event
from typing import Any

from benchmarks.agents import DNS_PORT, HTTP_PORT, address, memory_mb, raise_file_limit
from benchmarks.load import Load, cpu_seconds_since, run_dnsperf, run_h2load, run_wrk
from benchmarks.report import print_header, print_row
from benchmarks.secured import (
    HTTPS_PORT,
    READ_CATALOG,
    Connection,
    Datacenter,
    RequestFailed,
    SecuredAgent,
    empty_datacenter,
    wait_for,
)

#: The instances of the service C{big}. Every other service has three.
BIG_SERVICE = 500
#: Operations in one transaction.
BATCH = 126
#: HTTP checks of the client agent, each with an interval of a second.
HTTP_CHECKS = 1000
#: The secret of the token of a service, by its number.
SERVICE_TOKEN = "5e1f7a3c-0000-4000-8000-%012d"

Operation = dict[str, object]
Workload = Callable[[], Load]
#: Returns the operation for the change with this number.
Change = Callable[[int], Operation]


def set_key(number: int) -> Operation:
    """The operation of a transaction that writes a key of 100 bytes."""
    return {"KV": {"Verb": "set", "Key": f"app/{number}", "Value": base64.b64encode(b"x" * 100).decode()}}


def set_node(number: int) -> Operation:
    """The operation of a transaction that registers a node."""
    host = f"127.23.{number // 250}.{number % 250 + 1}"
    node = {"Node": f"host{number}", "Address": host, "Meta": {"zone": f"z{number % 3}"}}
    return {"Node": {"Verb": "set", "Node": node}}


def set_check(node: int, service: str, status: str = "passing") -> Operation:
    """The operation of a transaction that registers or updates the check of an instance."""
    check = {"Node": f"host{node}", "CheckID": f"service:{service}", "Name": "alive", "ServiceID": service}
    return {"Check": {"Verb": "set", "Check": {**check, "Status": status, "Output": "HTTP GET: 200 OK"}}}


def set_instance(node: int, name: str) -> list[Operation]:
    """The operations of a transaction that register a service instance and its check."""
    service = {"ID": name, "Service": name, "Port": 8080, "Tags": ["v1", "prod"], "Meta": {"version": "1.2.3"}}
    return [{"Service": {"Verb": "set", "Node": f"host{node}", "Service": service}}, set_check(node, name)]


def dns_query(name: str, type: int = 1) -> bytes:
    """A query for the records of a name; by default, for those of the type A."""
    labels = b"".join(b"%c%b" % (len(label), label) for label in name.encode().split(b"."))
    return struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!B2H", 0, type, 1)


def repeat_until_measurable(run: Workload) -> Load:
    """Run a load until the agents have used a second of CPU time, at most five times, and add up the results."""
    total = run()
    for _ in range(4):
        if sum(total.cpu_seconds) >= 1:
            break
        load = run()
        total = load._replace(
            requests=total.requests + load.requests,
            failed=total.failed + load.failed,
            cpu_seconds=[sum(pair) for pair in zip(total.cpu_seconds, load.cpu_seconds, strict=True)],
        )
    return total


class CheckTarget:
    """A minimal HTTP server for health checks. It responds only while L{serve} runs, and once on each connection."""

    def __init__(self) -> None:
        self._listener = socket.create_server((address(9), 0), backlog=4096)
        self._listener.setblocking(False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._listener, selectors.EVENT_READ, self._listener)
        self.url = "http://{}:{}/health".format(*self._listener.getsockname())

    def serve(self, seconds: float, limit: int = sys.maxsize) -> int:
        """Respond to requests for some seconds, or until there were C{limit}. @return: their number."""
        count, deadline = 0, time.monotonic() + seconds
        while time.monotonic() < deadline and count < limit:
            for key, _ in self._selector.select(0.1):
                with suppress(OSError):
                    if key.data is self._listener:
                        self._accept()
                    else:
                        count += self._respond(key.data)
        return count

    def _accept(self) -> None:
        for _ in range(200):
            connection = self._listener.accept()[0]
            self._selector.register(connection, selectors.EVENT_READ, connection)

    def _respond(self, connection: socket.socket) -> bool:
        self._selector.unregister(connection)
        with connection:
            if not connection.recv(4096):
                return False
            connection.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")
        return True

    def close(self) -> None:
        """Close all sockets."""
        for key in self._selector.get_map().values():
            key.data.close()
        self._selector.close()


class Setup:
    """A server, a client agent and the token of an application. The constructor returns when they serve requests."""

    def __init__(self, datacenter: Datacenter, keys: int, services: int, seconds: int) -> None:
        self._datacenter, self._keys, self._services, self._seconds = datacenter, keys, services, seconds
        self._nodes = max(BIG_SERVICE, services // 5)
        self._changes = itertools.count()
        self._has_service_tokens = False
        settings = {
            "ports": {"http": HTTP_PORT, "https": HTTPS_PORT, "grpc": -1, "grpc_tls": -1},
            "limits": {"http_max_conns_per_client": 8000},
            "log_level": "warn",
        }
        self.server = datacenter.add_agent(1, server=True, agent_token=datacenter.management, retry_join=[], **settings)
        self.client = datacenter.add_agent(1, server=False, agent_token=datacenter.management, **settings)
        wait_for(lambda: self._put(self.client, "kv/app/0", b"x"), "the first write", 90)
        rules = READ_CATALOG + 'key_prefix "app/" { policy = "write" }'
        self._put(self.server, "acl/policy", {"Name": "app", "Rules": rules})
        self._token = self._put(self.server, "acl/token", {"Policies": [{"Name": "app"}]})["SecretID"]
        for agent in datacenter.agents:
            self._put(agent, "agent/token/dns", {"Token": self._token})

    def _put(self, agent: SecuredAgent, path: str, body: object) -> Any:
        """Send a PUT request with the management token, on a new connection without TLS."""
        with closing(Connection(agent.host, None, self._datacenter.management)) as connection:
            return connection.put(path, body)

    def _apply(self, operations: Sequence[Operation]) -> float:
        """Apply operations in transactions. @return: the CPU microseconds that the server needed for all."""
        before = self.server.cpu_seconds()
        for start in range(0, len(operations), BATCH):
            self._put(self.server, "txn", operations[start : start + BATCH])
        return (self.server.cpu_seconds() - before) * 1e6

    def measure_cli(self) -> float:
        """CPU milliseconds of the command C{kv get}: the lowest of three runs."""
        times = []
        for _ in range(3):
            before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            flags = f"-http-addr={self.client.host}:{HTTP_PORT}", f"-token={self._token}"
            self._datacenter.run_command("kv", "get", *flags, "app/0")
            times.append(sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before)
        return min(times) * 1000

    def fill_keys(self) -> float:
        """Write the keys. @return: the server's CPU microseconds per key."""
        return self._apply([set_key(number) for number in range(self._keys)]) / self._keys

    def fill_catalog(self) -> float:
        """Register the nodes and services. @return: the server's CPU microseconds per instance of a small service."""
        self._apply([set_node(number) for number in range(self._nodes)])
        instances = [set_instance(number % self._nodes, f"svc{number // 3}") for number in range(self._services * 3)]
        cpu_us = self._apply([operation for instance in instances for operation in instance])
        self._apply([operation for node in range(BIG_SERVICE) for operation in set_instance(node, "big")])
        return cpu_us / len(instances)

    def _change_small_service(self, count: int) -> Operation:
        number = random.randrange(self._services)
        return set_check(number * 3 % self._nodes, f"svc{number}", ("warning", "passing")[count % 2])

    def _change_big_service(self, count: int) -> Operation:
        """An instance of C{big} fails, or the one that has failed passes again."""
        return set_check(count // 2 % BIG_SERVICE, "big", ("critical", "passing")[count % 2])

    def _change_service_list(self, count: int) -> Operation:
        """A service gets another tag."""
        service = {"ID": "tagged", "Service": "tagged", "Tags": [f"build{count}"]}
        return {"Service": {"Verb": "set", "Node": "host0", "Service": service}}

    def _with_churn(self, workload: Workload, change: Change) -> Workload:
        """A workload during which there are ten changes each second."""

        def run() -> Load:
            stop = Event()

            def make_changes() -> None:
                while not stop.wait(0.1):
                    self._put(self.server, "txn", [change(next(self._changes))])

            with ThreadPoolExecutor(1) as thread:
                changes = thread.submit(make_changes)
                try:
                    load = workload()
                finally:
                    stop.set()
                changes.result()
            return load

        return run

    def _after_changes(self, request: Callable[[], object], change: Change) -> Workload:
        """A workload in which each request follows a change. The CPU time includes the changes."""

        def run() -> Load:
            agents = self._datacenter.agents
            before = [agent.cpu_seconds() for agent in agents]
            count, deadline = 0, time.monotonic() + self._seconds
            while time.monotonic() < deadline:
                self._put(self.server, "txn", [change(next(self._changes))])
                request()
                count += 1
            return Load(count, 0, cpu_seconds_since(agents, before))

        return run

    def _get(self, path: str) -> None:
        """Send one request to the client agent."""
        with closing(Connection(self.client.host, None, self._token)) as connection:
            connection.get(path)

    def _query_big_service(self) -> None:
        """Send one DNS query to the client agent."""
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(20)
            udp.sendto(dns_query("big.service.consul"), (self.client.host, DNS_PORT))
            if not int.from_bytes(udp.recv(4096)[6:8], "big"):
                raise RequestFailed("the DNS response has no answer")

    def _create_service_tokens(self) -> None:
        """Create a token for each service, with its identity."""

        def create(numbers: range) -> None:
            with closing(Connection(self.server.host, None, self._datacenter.management)) as connection:
                for number in numbers:
                    identities = [{"ServiceName": f"svc{number}"}]
                    connection.put("acl/token", {"SecretID": SERVICE_TOKEN % number, "ServiceIdentities": identities})

        with ThreadPoolExecutor(16) as threads:
            list(threads.map(create, (range(first, self._services, 16) for first in range(16))))
        self._has_service_tokens = True

    def _with_service_tokens(self, agent: SecuredAgent, path: str) -> Workload:
        """A workload of HTTP requests about random services, each with the token of the service."""

        def run() -> Load:
            if not self._has_service_tokens:
                self._create_service_tokens()
            workload = self._http(agent, path, self._services, token=SERVICE_TOKEN)
            workload()  # the first use of each token is not measured
            return workload()

        return run

    def _http(
        self,
        agent: SecuredAgent,
        path: str,
        count: int = 1,
        *,
        method: str = "GET",
        connections: int = 32,
        https: bool = False,
        reconnect: bool = False,
        token: str = "",
    ) -> Workload:
        """A workload of HTTP requests. A C{%d} in the path or token is replaced by a random number below C{count}."""
        headers = f'["X-Consul-Token"]=string.format("{token or self._token}", n), ["Accept-Encoding"]="gzip"'
        headers += ', ["Connection"]="close"' if reconnect else ""
        body = 'string.rep("y", 90) .. math.random(1000000000)' if method == "PUT" else "nil"
        script = (
            "init = function() math.randomseed(os.time()) end\n"
            f"request = function() local n = math.random(0, {count - 1})\n"
            f'return wrk.format("{method}", string.format("{path}", n), {{{headers}}}, {body}) end\n'
        )
        url = f"https://{agent.host}:{HTTPS_PORT}" if https else f"http://{agent.host}:{HTTP_PORT}"
        agents = self._datacenter.agents
        return lambda: repeat_until_measurable(lambda: run_wrk(agents, url, connections, self._seconds, script))

    def _run_http2(self) -> Load:
        """Read random keys at the server, with 32 streams of one connection."""
        keys = random.choices(range(self._keys), k=50_000)
        urls = [f"https://{self.server.host}:{HTTPS_PORT}/v1/kv/app/{key}" for key in keys]
        return repeat_until_measurable(
            lambda: run_h2load(self._datacenter.agents, urls, self._token, 32, self._seconds)
        )

    def _dns(self, agent: SecuredAgent, services: Sequence[str], outstanding: int = 16) -> Workload:
        """A workload of A queries for random ones of these services."""

        def run() -> Load:
            questions = (f"{name}.service.consul A" for name in random.choices(services, k=200_000))
            return run_dnsperf(self._datacenter.agents, agent.host, questions, self._seconds, outstanding, sockets=1)

        return lambda: repeat_until_measurable(run)

    def _run_http_checks(self) -> Load:
        """Give the client agent HTTP checks by a reload, and measure after four rounds. Each run is one request."""
        agents = self._datacenter.agents
        with closing(CheckTarget()) as target:
            check = {"http": target.url, "interval": "1s", "token": self._datacenter.management}
            checks = [{"id": f"c{number}", "name": f"c{number}", **check} for number in range(HTTP_CHECKS)]
            self.client.write_settings(checks=checks)
            self.client.process.send_signal(signal.SIGHUP)
            target.serve(60, 4 * HTTP_CHECKS)
            before = [agent.cpu_seconds() for agent in agents]
            return Load(target.serve(2 * self._seconds), 0, cpu_seconds_since(agents, before))

    def workloads(self) -> dict[str, Workload]:
        """The workloads by name. C{http-checks} is the last, because its checks keep running."""
        server, client, http, dns = self.server, self.client, self._http, self._dns
        key, health = "/v1/kv/app/%d", "/v1/health/service/svc%d?passing"
        names = [f"svc{number}" for number in range(self._services)]
        churn, after = self._with_churn, self._after_changes
        small, big, listed = self._change_small_service, self._change_big_service, self._change_service_list
        big_health = http(client, "/v1/health/service/big?passing", connections=2)
        service_list = http(client, "/v1/catalog/services", connections=1)
        big_dns = dns(client, ["big"], 2)
        return {
            "kv-client": http(client, key, self._keys),
            "kv-client-single": http(client, key, self._keys, connections=1),
            "put-client": http(client, key, self._keys, method="PUT"),
            "put-client-single": http(client, key, self._keys, method="PUT", connections=1),
            "health-client": churn(http(client, health, self._services), small),
            "dns-client": churn(dns(client, names), small),
            "health-big-client": big_health,
            "health-big-client-churn": churn(big_health, big),
            "health-big-client-changed": after(lambda: self._get("health/service/big?passing"), big),
            "dns-big-client": big_dns,
            "dns-big-client-churn": churn(big_dns, big),
            "dns-big-client-changed": after(self._query_big_service, big),
            "services-client": service_list,
            "services-client-churn": churn(service_list, listed),
            "services-client-changed": after(lambda: self._get("catalog/services"), listed),
            "kv-random": http(server, key, self._keys),
            "kv-https": http(server, key, self._keys, https=True),
            "kv-http2": self._run_http2,
            "kv-https-new": http(server, key, self._keys, https=True, reconnect=True, connections=4),
            "health-random": churn(http(server, health, self._services), small),
            "dns-random": churn(dns(server, names), small),
            "kv-one": http(server, key),
            "health-one": http(server, health),
            "dns-one": dns(server, names[:1]),
            "health-client-tokens": churn(self._with_service_tokens(client, health), small),
            "health-random-tokens": churn(self._with_service_tokens(server, health), small),
            "http-checks": self._run_http_checks,
        }


def measure(setup: Setup, only: Sequence[str]) -> int:
    """Fill the server, run the workloads, and print the results. @return: the number of failed requests."""
    server, client, workloads = setup.server, setup.client, setup.workloads()
    if unknown := set(only) - set(workloads):
        raise SystemExit(f"no such workload: {', '.join(sorted(unknown))}; there are {', '.join(workloads)}")
    figures = {
        "start-client, CPU ms": client.cpu_seconds() * 1000,
        "idle-client, MB": client.resident_mb(),
        "idle-client-anonymous, MB": memory_mb(client.process.pid, "RssAnon"),
        "idle-server, MB": server.resident_mb(),
        "cli-kv-get, CPU ms": setup.measure_cli(),
        "fill-key, CPU µs": setup.fill_keys(),
        "fill-instance, CPU µs": setup.fill_catalog(),
        "filled-server, MB": server.resident_mb(),
    }
    failed = 0
    print_header("request", "CPU µs", "server + client agent", "p99 ms", "failed")
    for name in only or workloads:
        load = workloads[name]()
        time.sleep(1)  # requests that are still in progress must not count for the next workload
        if not load.requests:
            print_row(name, "-", "-", "-", "all")
        else:
            print_row(name, f"{load.cpu_us:,.1f}", load.format_shares(), load.format_p99(), load.failed)
        failed += load.failed if load.requests else 1
    figures |= {"peak-server, MB": server.peak_mb(), "peak-client, MB": client.peak_mb()}
    print_header("what", "measured")
    for name, figure in figures.items():
        print_row(name, f"{figure:,.1f}")
    return failed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="", help="measure this program, such as Consul")
    parser.add_argument("--only", default="", help="names of workloads, separated by commas")
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--services", type=int, default=5000, help="each has three instances with a check")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    with empty_datacenter(options.program) as datacenter:
        setup = Setup(datacenter, options.keys, options.services, options.seconds)
        return int(measure(setup, options.only.split(",") if options.only else ()) > 0)


if __name__ == "__main__":
    sys.exit(main())
