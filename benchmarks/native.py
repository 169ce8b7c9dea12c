"""
What the mesh costs Python programs, with and without proxies.

    python -m benchmarks.native [--seconds 4] [--only twisted|uvicorn] [--instances 20000] [--consul PROGRAM]

The first table has a Twisted client and server: with mesh: endpoints, two built-in proxies, and two Envoys. One client
sends AMP requests one after the other: over one connection, and then each over a new one. The cluster has TLS and ACLs.
Latency is the median. CPU time is that of client, server, proxies and client agent; memory is the resident memory of
the same without the agent. After the row for plain TCP, the figures are those beyond it.

The second table has a FastAPI application with one worker: outside the mesh, under connect uvicorn, and behind an Envoy
sidecar. An intention allows a prefix of paths. The client is http.client, with its own certificate in the mesh. Latency
and CPU time are as above; memory is that of the application and its Envoy. All figures are totals. The client
offers only the curve P-256.
"""

import argparse
import json
import os
import statistics
import sys
import time
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import clientFromString, connectProtocol, serverFromString
from twisted.internet.error import ConnectError, ConnectionClosed
from twisted.internet.protocol import Factory
from twisted.internet.task import deferLater, react
from twisted.protocols import amp

WAYS = ("plain TCP", "endpoints", "built-in proxies", "Envoys")
COLUMNS = ("request ms", "request CPU ms", "connection ms", "connection CPU ms", "memory MiB")
UVICORN_WAYS = ("uvicorn, outside the mesh", "connect uvicorn", "uvicorn behind Envoy")
APPLICATION = """
from fastapi import FastAPI

app = FastAPI()


@app.get("/orders/{number}")
async def order(number: int):
    return {"number": number}
"""


class _Ping(amp.Command):
    pass


class _Server(amp.AMP):
    @_Ping.responder
    def ping(self) -> dict[str, object]:
        return {}


def _total(pids: list[Any], *fields: int) -> int:
    rows = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(row[field]) for row in rows for field in fields)


def _milliseconds(times: list[float], ticks: int) -> list[float]:
    """Return the median time of some steps, and the CPU time for each."""
    return [1000 * statistics.median(times), 1000 * ticks / os.sysconf("SC_CLK_TCK") / len(times)]


def _memory(pids: list[Any]) -> float:
    return _total(pids, 21) * os.sysconf("SC_PAGE_SIZE") / 2**20


async def serve(reactor: Any, description: str) -> None:
    """Run the server."""
    await serverFromString(reactor, description).listen(Factory.forProtocol(_Server))
    await Deferred()


async def call(reactor: Any, description: str, seconds: str, agent: str, *others: str) -> None:
    """Run the client, and print its figures. The last arguments are the IDs of processes."""
    endpoint, figures = clientFromString(reactor, description), []

    async def with_new_connection() -> None:
        protocol = await connectProtocol(endpoint, amp.AMP())
        await protocol.callRemote(_Ping)
        protocol.transport.loseConnection()

    for _ in range(100):
        try:
            await with_new_connection()
            break
        except ConnectError, ConnectionClosed:
            await deferLater(reactor, 0.2)
    kept = await connectProtocol(endpoint, amp.AMP())
    for step in (lambda: kept.callRemote(_Ping), with_new_connection):
        times, ticks, end = [], _total(["self", agent, *others], 11, 12), time.perf_counter() + float(seconds)
        while (start := time.perf_counter()) < end:
            await step()
            times.append(time.perf_counter() - start)
        figures += _milliseconds(times, _total(["self", agent, *others], 11, 12) - ticks)
    print(json.dumps([*figures, _memory(["self", *others])]))


def measure(cluster: Any, way: str, seconds: float) -> list[float]:
    """Start the programs for one way, and return the client's figures."""
    from tests.mesh.harness import new_address

    def run(service: str, *words: object) -> Any:
        command = (sys.executable, "-u", "-m", *map(str, words))  # not forked, so that its memory is its own
        return cluster.start_program(str(words), *command, env=cluster.agent.environment(cluster.token(service)))

    db, web = (f"{name}{WAYS.index(way)}" for name in ("db", "web"))
    cluster.allow(web, db)
    prefix, inner, processes = f"mesh:{db}:" if way == "endpoints" else "", new_address(), []
    target = f"{prefix}source={web}" if prefix else f"tcp:{inner}"
    if way in WAYS[2:]:
        services = cluster.service(db, envoy=False), cluster.service(web, upstreams=[db], envoy=False)
        services[0].application.stop()
        inner, target = services[0].application.address, f"tcp:{services[1].upstreams[db]}"
        for one in services:
            builtin = ("txconsul", "connect", "proxy", f"-sidecar-for={one.id}")
            processes.append(one.start_envoy().process if way == "Envoys" else run(one.id, *builtin))
    processes.append(run(db, "benchmarks.native", "--serve", f"{prefix}tcp:{inner.port}:interface={inner.host}"))
    pids = [process.popen.pid for process in (cluster.agent.process, *processes)]
    client = run(web, "benchmarks.native", "--call", target, seconds, *pids)
    assert client.wait() == 0, client.output
    for process in processes:
        process.kill()
    return list(json.loads(client.wait_for(r"^\[\d")))


def caller_context(cluster: Any, directory: Path) -> Any:
    """Return the TLS context with which the service shop calls others."""
    import ssl

    roots, leaf = (cluster.agent.call("GET", f"/v1/agent/connect/ca/{name}") for name in ("roots", "leaf/shop"))
    context = ssl.create_default_context(cadata="\n".join(root["RootCert"] for root in roots["Roots"]))
    context.check_hostname = False
    context.set_ecdh_curve("prime256v1")  # or the curve, and so the cost, would depend on the host and the server
    (directory / "shop.pem").write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
    context.load_cert_chain(directory / "shop.pem")
    return context


def measure_uvicorn(cluster: Any, way: str, seconds: float) -> list[float]:
    """Start the application in one way, call it, and return the figures."""
    from contextlib import closing, suppress
    from http.client import HTTPConnection, HTTPException, HTTPSConnection

    from tests.mesh.harness import new_address
    from tests.mesh.harness.agent import new_directory
    from tests.real.process import until

    name, directory, processes = f"api{UVICORN_WAYS.index(way)}", new_directory(), []
    (directory / "main.py").write_text(APPLICATION)
    shop = {"Name": "shop", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/orders/"}}]}
    cluster.write(Kind="service-defaults", Name=name, Protocol="http")
    cluster.write(Kind="service-intentions", Name=name, Sources=[shop])
    inner = outer = new_address()
    if way == "uvicorn behind Envoy":
        service = cluster.service(name)
        service.application.stop()
        inner, outer, processes = service.application.address, service.address, [service.envoy.process]
    module = ("txconsul", "connect", "uvicorn", f"-service={name}", "--") if way == "connect uvicorn" else ("uvicorn",)
    options = f"--app-dir={directory}", f"--host={inner.host}", f"--port={inner.port}", "--no-access-log"
    command = sys.executable, "-u", "-m", *module, "main:app", *options  # not forked, so that its memory is its own
    processes.append(cluster.start_program(name, *command, env=cluster.agent.environment(cluster.token(name))))
    context = None if way == UVICORN_WAYS[0] else caller_context(cluster, directory)

    def connect() -> HTTPConnection:
        return HTTPSConnection(*outer, context=context) if context else HTTPConnection(*outer)

    def status(connection: HTTPConnection, path: str = "/orders/7") -> int:
        connection.request("GET", path)
        response = connection.getresponse()
        response.read()
        return response.status

    def with_new_connection(path: str = "/orders/7") -> int:
        with suppress(OSError, HTTPException), closing(connect()) as connection:
            return status(connection, path)
        return 0

    until(lambda: with_new_connection() == 200, lambda: f"{way} does not serve: {processes[-1].output}")
    assert with_new_connection("/admin") == (403 if context else 404), "the intention has no effect"
    own, figures = [process.popen.pid for process in processes], []
    pids = ["self", cluster.agent.process.popen.pid, *own]
    with closing(connect()) as kept:
        for step in (lambda: status(kept), with_new_connection):
            times, ticks, end = [], _total(pids, 11, 12), time.perf_counter() + seconds
            while (start := time.perf_counter()) < end:
                assert step() == 200, processes[-1].output
                times.append(time.perf_counter() - start)
            figures += _milliseconds(times, _total(pids, 11, 12) - ticks)
    figures.append(_memory(own))
    for process in processes:
        process.kill()
    return figures


def register_others(cluster: Any, count: int) -> None:
    """Register native instances of 50 other services, one of each on a node."""
    for number in range(count // 50):
        node = {"Node": f"other-{number}", "Address": f"10.1.{number // 250}.{number % 250}"}
        services = [{"Service": f"other-{one}", "Port": 80, "Connect": {"Native": True}} for one in range(50)]
        operations = [{"Service": {"Verb": "set", "Node": node["Node"], "Service": one}} for one in services]
        cluster.server.call("PUT", "/v1/txn", [{"Node": {"Verb": "set", "Node": node}}, *operations])


def main() -> None:
    """Print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=4.0, help="for each figure")
    parser.add_argument("--only", choices=("twisted", "uvicorn"), help="one of the tables")
    parser.add_argument("--instances", type=int, default=0, help="of other services, in the catalog")
    parser.add_argument("--consul", help="the path of Consul, whose agents are used; only for the first table")
    for role in ("--serve", "--call"):
        parser.add_argument(role, nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve or options.call:
        react(serve if options.serve else call, options.serve or options.call)
    from tests.mesh.harness import Cluster  # only here, or it would count as memory of the programs

    cluster = Cluster(program=[options.consul]) if options.consul else Cluster()
    try:
        cluster.start()
        register_others(cluster, options.instances)
        heading = f"| way | {' | '.join(COLUMNS)} |\n" + "|---" * (len(COLUMNS) + 1) + "|"
        if options.only != "uvicorn":
            print(heading)
            plain = measure(cluster, WAYS[0], options.seconds)
            print(f"| {WAYS[0]} |", " | ".join(f"{one:.3f}" for one in plain), "|")
            for way in WAYS[1:]:
                pairs = zip(measure(cluster, way, options.seconds), plain, strict=True)
                print(f"| {way} |", " | ".join(f"{one - base:+.3f}" for one, base in pairs), "|")
        if options.only != "twisted" and not options.consul:
            print(f"\n{heading}")
            for way in UVICORN_WAYS:
                figures = measure_uvicorn(cluster, way, options.seconds)
                print(f"| {way} |", " | ".join(f"{one:.3f}" for one in figures), "|")
    finally:
        cluster.stop_programs()
        cluster.stop()


if __name__ == "__main__":
    main()
