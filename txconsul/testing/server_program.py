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
from typing import Any

from twisted.internet.defer import Deferred, FirstError, gatherResults, maybeDeferred
from twisted.internet.protocol import Factory, connectionDone
from twisted.internet.task import deferLater
from twisted.protocols.basic import LineReceiver
from twisted.python.failure import Failure

from txconsul.system.process.own_process import monotonic, stop_once
from txconsul.system.reactor_types import IReactor, global_reactor
from txconsul.testing.real_server import TestServer

#: Seconds between two requests to a server.
_POLL_SECONDS = 0.01


def _defaults(server: TestServer, datacenter: list[TestServer]) -> dict[str, object]:
    """The settings of one of these servers, below those of the test."""
    return {
        "node_name": f"server{datacenter.index(server) + 1}",
        "bootstrap_expect": len(datacenter),
        "performance": {"raft_multiplier": 1},
        "retry_join": [other.gossip_address for other in datacenter if other is not server],
    }


def _description(server: TestServer) -> dict[str, object]:
    """Fields of L{txconsul.testing.server_process.ConsulServer}."""
    return {
        "name": server.node_name,
        "port": server.http_port,
        "dns_port": server.dns_port,
        "token": server.token,
        "_index": server.index,
    }


class _Servers:
    """The servers of this process, by number."""

    def __init__(self, reactor: IReactor) -> None:
        self._reactor = reactor
        self._servers: dict[int, TestServer] = {}

    async def _start(self, server: TestServer, *, empty: bool = False) -> None:
        """Start a server, and wait until it can respond: until it and the leader have found each other."""
        await (server.reset(force=True) if empty else server.start())
        while (await server.request("GET", "/v1/kv/?keys")).status == HTTPStatus.INTERNAL_SERVER_ERROR:
            await deferLater(self._reactor, _POLL_SECONDS)

    async def start(self, numbers: list[int], configuration: Mapping[str, object]) -> list[dict[str, object]]:
        """Start servers with these numbers that form a datacenter. If one fails, none runs."""
        servers = [TestServer(self._reactor) for _ in numbers]
        for server in servers:
            server.configuration = {**_defaults(server, servers), **configuration}
        self._servers |= zip(numbers, servers, strict=True)
        try:
            await gatherResults([Deferred.fromCoroutine(self._start(server)) for server in servers], consumeErrors=True)
        except Exception:
            await self.end(*numbers)
            raise
        return [_description(server) for server in servers]

    async def replace(
        self, number: int, configuration: Mapping[str, object], http_port: int, dns_port: int, index: int
    ) -> dict[str, object]:
        """
        Start a server again, alone, empty and with these settings, whatever its condition is.

        @param http_port: like C{dns_port} and C{index}, only for a server that ran in an earlier process.
        """
        if number not in self._servers:
            self._servers[number] = TestServer(self._reactor)
            self._servers[number].take_over(http_port, dns_port, index)
        server = self._servers[number]
        server.configuration = {**_defaults(server, [server]), **configuration}
        await self._start(server, empty=True)
        return _description(server)

    async def start_again(self, number: int) -> None:
        """Start a server that was stopped, with its state."""
        await self.stop(number)  # it may still run, or be about to end after a leave
        await self._start(self._servers[number])

    async def stop(self, number: int) -> None:
        """Stop a server that may be started again."""
        await self._servers[number].stop(keep_ports=True)

    async def end(self, *numbers: int) -> None:
        """Stop these servers for good; by default all."""
        servers = [self._servers.pop(number) for number in numbers or [*self._servers] if number in self._servers]
        await gatherResults([server.stop() for server in servers])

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
