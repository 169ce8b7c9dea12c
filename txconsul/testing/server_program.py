"""
Runs servers for tests in another process: what L{txconsul.testing.server_process} starts::

    python -m txconsul.testing.server_program DESCRIPTOR

Each request on the socket is one line of JSON: the name of a method of L{_Servers}, and its arguments. The response is
one line, C{[true, result]} or C{[false, error message]}. The process ends when the socket is closed.
"""

from __future__ import annotations

import json
import os
import socket
import sys
from collections.abc import Callable, Mapping
from http import HTTPStatus
from itertools import count
from typing import Any

from twisted.internet.defer import Deferred, FirstError, gatherResults, maybeDeferred
from twisted.internet.protocol import Factory, connectionDone
from twisted.internet.task import deferLater
from twisted.protocols.basic import LineReceiver
from twisted.python.failure import Failure

from txconsul.net.interfaces import IReactor, global_reactor
from txconsul.process import monotonic, stop_once
from txconsul.testing.real_server import TestServer

#: Seconds between two requests to a server.
_POLL_SECONDS = 0.01


class _Servers:
    """The servers of this process, by number."""

    def __init__(self, reactor: IReactor) -> None:
        self._reactor = reactor
        self._servers: dict[int, TestServer] = {}
        self._numbers = count()

    async def _start(self, server: TestServer) -> None:
        """Start a server, and wait until it can respond: until it and the leader have found each other."""
        await server.start()
        while (await server.request("GET", "/v1/kv/?keys")).status == HTTPStatus.INTERNAL_SERVER_ERROR:
            await deferLater(self._reactor, _POLL_SECONDS)

    async def start(self, size: int, configuration: Mapping[str, object]) -> list[dict[str, object]]:
        """Start servers that form a datacenter of this size."""
        servers = [TestServer(self._reactor) for _ in range(size)]
        for position, server in enumerate(servers, 1):
            server.configuration = {
                "node_name": f"server{position}",
                "bootstrap_expect": size,
                "performance": {"raft_multiplier": 1},
                "retry_join": [other.gossip_address for other in servers if other is not server],
                **configuration,
            }
        started = dict(zip(self._numbers, servers, strict=False))
        self._servers |= started
        await gatherResults([Deferred.fromCoroutine(self._start(server)) for server in servers], consumeErrors=True)
        return [
            {
                "number": number,
                "name": server.configuration["node_name"],
                "port": server.http_port,
                "dns_port": server.dns_port,
            }
            for number, server in started.items()
        ]

    async def start_again(self, number: int) -> None:
        """Start a server that was stopped, with its state."""
        await self._start(self._servers[number])

    async def stop(self, number: int) -> None:
        """Stop a server that may be started again."""
        await self._servers[number].stop(keep_ports=True)

    async def end(self, *numbers: int) -> None:
        """Stop these servers for good; by default all."""
        await gatherResults([self._servers.pop(number).stop() for number in numbers or [*self._servers]])

    async def reset(self, number: int) -> None:
        """Empty the state of a server."""
        await self._servers[number].reset()

    async def leader(self, *numbers: int) -> int:
        """Which of these servers leads, as soon as one does."""
        while True:
            for number in numbers:
                if self._servers[number].is_leader:
                    return number
            await deferLater(self._reactor, _POLL_SECONDS)


class _Requests(LineReceiver):
    """Serves the requests of the test's process."""

    delimiter = b"\n"
    MAX_LENGTH = 16 << 20

    def __init__(self, servers: _Servers, ended: Callable[[], object]) -> None:
        self._servers = servers
        self._on_end = ended

    def lineReceived(self, line: bytes) -> None:
        name, *arguments = json.loads(line)
        response: Deferred[object] = maybeDeferred(getattr(self._servers, name), *arguments)
        response.addCallbacks(lambda result: [True, result], lambda reason: [False, _error_message(reason)])
        response.addCallback(lambda response: self.sendLine(json.dumps(response).encode()))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        ended = Deferred.fromCoroutine(self._servers.end())
        ended.addBoth(lambda _: self._on_end())


def _error_message(reason: Failure) -> str:
    error = reason.value
    while isinstance(error, FirstError):  # of gatherResults
        error = error.subFailure.value
    return f"{type(error).__name__}: {error}"


def main(descriptor: int) -> None:
    """Serve until the socket is closed."""
    reactor: Any = global_reactor()
    monotonic(reactor)
    servers = _Servers(reactor)
    os.set_inheritable(descriptor, False)
    reactor.adoptStreamConnection(
        descriptor, socket.AF_UNIX, Factory.forProtocol(lambda: _Requests(servers, lambda: stop_once(reactor)))
    )
    os.close(descriptor)
    reactor.run(installSignalHandlers=False)
    os._exit(0)  # otherwise the interpreter first frees every object, which takes longer than many tests


if __name__ == "__main__":
    main(int(sys.argv[1]))
