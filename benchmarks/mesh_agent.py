"""
The time of an HTTP request with MeshAgent, beside Twisted's plain Agent and the transport for httpx.

    python -m benchmarks.mesh_agent [--seconds 20]

One client sends GET requests to one twisted.web server, one after the other and over open connections. The ways take
turns. The plain Agent uses neither TLS nor discovery. The cluster has TLS and ACLs. Times are medians, and CPU time is
that of the client.
"""

import argparse
import statistics
import sys
import time
from typing import Any

import httpx
from twisted.internet.defer import Deferred
from twisted.internet.endpoints import serverFromString
from twisted.internet.task import react
from twisted.web.client import Agent, HTTPConnectionPool, readBody
from twisted.web.server import Site
from twisted.web.static import Data

from txconsul.client.web.httpx import ConsulTransport
from txconsul.client.web.twisted import MeshAgent

URL = "http://web.service.consul/"
#: Requests of one way, before the next takes its turn.
TURN = 50


async def serve(reactor: Any, *descriptions: str) -> None:
    """Run the server."""
    page = Data(b"hello", "text/plain")
    page.isLeaf = True
    for description in descriptions:
        await serverFromString(reactor, description).listen(Site(page))
    await Deferred()


async def call(reactor: Any, plain_address: str, seconds: str) -> None:
    """Run the client, and print the table."""
    plain, mesh = Agent(reactor, pool=HTTPConnectionPool(reactor)), MeshAgent(reactor, source="shop")
    blocking = httpx.Client(transport=ConsulTransport(source="shop"))

    async def by_agent(agent: Any, url: str) -> bytes:
        return await readBody(await agent.request(b"GET", url.encode()))

    async def by_httpx() -> bytes:
        return blocking.get(URL).content

    ways = {
        "Twisted's `Agent`, outside the mesh": lambda: by_agent(plain, f"http://{plain_address}/"),
        "`MeshAgent`": lambda: by_agent(mesh, URL),
        "httpx with `ConsulTransport`": by_httpx,
    }
    times: dict[str, list[float]] = {way: [] for way in ways}
    cpu = dict.fromkeys(ways, 0.0)
    for request in ways.values():
        await request()
    end = time.perf_counter() + float(seconds)
    while time.perf_counter() < end:
        for way, request in ways.items():
            cpu_before = time.process_time()
            for _ in range(TURN):
                start = time.perf_counter()
                assert await request() == b"hello"
                times[way].append(time.perf_counter() - start)
            cpu[way] += time.process_time() - cpu_before
    medians = {way: statistics.median(times[way]) for way in ways}
    print("| way | request ms | ratio | client's CPU ms |\n|---|---|---|---|")
    for way, median in medians.items():
        ratio = median / next(iter(medians.values()))
        print(f"| {way} | {1000 * median:.3f} | {ratio:.2f} | {1000 * cpu[way] / len(times[way]):.3f} |")


def main() -> None:
    """Start a cluster, the server and the client."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=20.0, help="for all ways together")
    for role in ("--serve", "--call"):
        parser.add_argument(role, nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve or options.call:
        react(serve if options.serve else call, options.serve or options.call)
    from tests.mesh.harness import Cluster, new_address
    from tests.real.process import until

    def run(service: str, *words: object) -> Any:
        command = (sys.executable, "-u", "-m", "benchmarks.mesh_agent", *map(str, words))
        return cluster.start_program(service, *command, env=cluster.agent.environment(cluster.token(service)))

    cluster, plain = Cluster(), new_address()
    try:
        cluster.start()
        cluster.allow("shop", "web")
        interface = f"interface={plain.host}"
        server = run("web", "--serve", f"tcp:{plain.port}:{interface}", f"mesh:web:tcp:0:{interface}")
        until(lambda: cluster.agent.call("GET", "/v1/health/connect/web?passing"), lambda: server.output)
        client = run("shop", "--call", plain, options.seconds)
        assert client.wait(options.seconds + 60) == 0, client.output
        print("\n".join(line for line in client.lines if line.startswith("|")))
    finally:
        cluster.stop_programs()
        cluster.stop()


if __name__ == "__main__":
    main()
