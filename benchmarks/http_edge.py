"""
CPU time per request of the HTTP server alone, with a fixed response of the size of a key's, compared with twisted.web.

    python -m benchmarks.http_edge [--seconds 4] [--connections 64] [--only direct,web] [--profile]
    python -m benchmarks.http_edge --idle 10000 [--only direct,web]

Each kind of server runs in its own process, and wrk loads it on keep-alive connections. C{--idle} measures the memory
of that many idle connections instead.
"""

import argparse
import cProfile
import pstats
import socket
import sys
import time
from typing import Any

from benchmarks.agents import Worker, raise_file_limit
from benchmarks.load import Load, run_wrk
from benchmarks.report import print_header, print_row

KINDS = {
    "web": "`twisted.web`",
    "reactor": "txconsul on Twisted's transports",
    "shared": "txconsul on its own descriptors, in the reactor's epoll",
    "direct": "txconsul on its own descriptors and epoll, as in an agent",
}

HEAD = {
    "Content-Type": "application/json",
    "Vary": "Accept-Encoding",
    "X-Consul-Default-Acl-Policy": "allow",
    "X-Consul-Effective-Consistency": "leader",
    "X-Consul-Index": "15",
    "X-Consul-Knownleader": "true",
    "X-Consul-Lastcontact": "0",
    "X-Consul-Query-Backend": "blocking-query",
}
BODY = (
    b'[{"LockIndex":0,"Key":"bench/1","Flags":0,"Value":"' + b"eHh4" * 21 + b'eA==","CreateIndex":15,"ModifyIndex":15}]'
)


def factory(kind: str, reactor: Any) -> Any:
    """The protocol factory of one kind of server."""
    if kind != "web":
        from txconsul.net.http_server.response import HTTPResponse
        from txconsul.net.http_server.server import HTTPFactory

        head = "".join(f"{name}: {value}\r\n" for name, value in HEAD.items()).encode()
        return HTTPFactory(lambda request: HTTPResponse(200, head, BODY), reactor, connections_per_client_max=0)

    from twisted.web.resource import Resource
    from twisted.web.server import Site

    class Fixed(Resource):
        isLeaf = True

        def render_GET(self, request: Any) -> bytes:
            for name, value in HEAD.items():
                request.setHeader(name, value)
            return BODY

    return Site(Fixed())


def serve(kind: str, seconds: float) -> None:
    """Run a server, and print its port. If C{seconds} is not zero, stop after that time and print a profile."""
    from twisted.internet import reactor

    from txconsul.net.direct import DirectNetwork
    from txconsul.net.poller import ReactorPoller
    from txconsul.net.reactor import ReactorNetwork

    loop: Any = reactor
    loop.seconds = time.monotonic
    network = {
        "direct": lambda: DirectNetwork(loop),
        "shared": lambda: DirectNetwork(loop, ReactorPoller(loop)),
        "reactor": lambda: ReactorNetwork(loop),
        "web": lambda: ReactorNetwork(loop),
    }[kind]()
    listening = network.listen("tcp:0:interface=127.0.0.1", factory(kind, loop))
    listening.addCallback(lambda port: print(port.getHost().port, flush=True))
    if not seconds:
        loop.run()
        return
    loop.callLater(seconds, loop.stop)
    profile = cProfile.Profile()
    profile.runcall(loop.run)
    pstats.Stats(profile, stream=sys.stderr).sort_stats("tottime").print_stats(14)


def measure(kind: str, seconds: int, connections: int, profile: bool) -> Load:
    """Start a server of one kind, and load it."""
    server = Worker("http_edge", "--serve", kind, "--stop-after", str(seconds + 1 if profile else 0))
    try:
        load = run_wrk([server], f"http://127.0.0.1:{server.receive()[0]}/v1/kv/bench/1", connections, seconds)
        if profile:
            server.process.wait(30)
        return load
    finally:
        server.kill()


def measure_idle(kind: str, count: int) -> float:
    """KiB of resident memory per connection, with C{count} connections that are idle after one request."""
    server = Worker("http_edge", "--serve", kind)
    try:
        port = int(server.receive()[0])
        connections = []

        def connect() -> None:
            connections.append(socket.create_connection(("127.0.0.1", port)))
            connections[-1].sendall(b"GET /v1/kv/bench/1 HTTP/1.1\r\nHost: a\r\n\r\n")
            connections[-1].recv(65536)

        connect()
        before = server.resident_mb()
        for _ in range(count):
            connect()
        return (server.resident_mb() - before) * 1024 / count
    finally:
        server.kill()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--only", default=",".join(KINDS), help="default: %(default)s")
    parser.add_argument("--profile", action="store_true")
    parser.add_argument("--idle", type=int, default=0)
    parser.add_argument("--serve", choices=KINDS, help=argparse.SUPPRESS)
    parser.add_argument("--stop-after", type=float, default=0.0, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve(options.serve, options.stop_after)
    elif options.idle:
        raise_file_limit()
        print_header("server", "KiB per idle connection")
        for kind in options.only.split(","):
            print_row(KINDS[kind], f"{measure_idle(kind, options.idle):.2f}")
    else:
        print_header("server", "CPU µs", "requests/s", "failed")
        for kind in options.only.split(","):
            load = measure(kind, options.seconds, options.connections, options.profile)
            print_row(KINDS[kind], f"{load.cpu_us:.1f}", f"{load.rate:,.0f}", load.failed)
    return 0


if __name__ == "__main__":
    sys.exit(main())
