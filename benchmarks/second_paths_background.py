"""Background work for L{benchmarks.second_paths}. It runs in the benchmark's own process, with agents in memory."""

import socket
from collections.abc import Callable
from functools import cache
from typing import NamedTuple

from benchmarks.secured import RequestFailed
from txconsul.agent.checks.ports import TCPCheck
from txconsul.net.direct import DirectNetwork
from txconsul.records.health import PASSING
from txconsul.system.epoll_reactor import AgentReactor
from txconsul.testing import MemoryCluster


class LocalWork(NamedTuple):
    """@ivar run: runs a number of operations."""

    name: str
    run: Callable[[int], object]
    most: int = 1000


@cache
def _cluster() -> MemoryCluster:
    cluster = MemoryCluster(servers=5, clients=5).start()
    cluster.advance(30)
    return cluster


@cache
def _tcp_check() -> tuple[AgentReactor, socket.socket, TCPCheck]:
    reactor, port = AgentReactor(), socket.create_server(("127.0.0.1", 0))
    return reactor, port, TCPCheck(DirectNetwork(reactor), f"127.0.0.1:{port.getsockname()[1]}", 10)


def _run_checks(count: int) -> None:
    reactor, port, check = _tcp_check()
    for _ in range(count):
        results = []
        check.run().addBoth(results.append)
        while not results:
            reactor.iterate()
        if results[0].status != PASSING:
            raise RequestFailed(results[0].output)
        port.accept()[0].close()
        reactor.iterate()


IDLE = LocalWork("two idle seconds of ten agents", lambda count: _cluster().advance(2 * count), 2)
CHECKS = LocalWork("a TCP check", _run_checks)
