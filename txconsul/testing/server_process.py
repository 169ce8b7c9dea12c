"""
Real servers for tests that block while they wait: the servers run in another process. Used by the pytest plugin.

This module imports neither Twisted nor the rest of txconsul.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count, islice
from pathlib import Path
from typing import Any, overload

__all__ = ["ConsulCluster", "ConsulServer", "ServerProcess"]

#: Seconds that a request may take. Starting three servers takes one or two.
_TIMEOUT_SECONDS = 120.0
#: The end of the process's output, for errors.
_OUTPUT_BYTES = 4000
#: More writes than one test makes. The indexes of a killed server are lost; its successor skips this many.
_WRITES_MAX = 10_000_000


class _ProcessLost(RuntimeError):
    """The process has ended, or does not respond."""


class ServerProcess:
    """
    A process for servers. It ends with L{close}, or with the process that made this object. If a test kills it,
    L{start} and L{replace} start another one.

    @raise RuntimeError: raised by every method if a server cannot do what it should, with the reason.
    """

    def __init__(self) -> None:
        self._numbers = count()
        self._spawn()

    def _spawn(self) -> None:
        self._is_waiting = False
        self._output = tempfile.TemporaryFile()  # noqa: SIM115
        package_parent = str(Path(__file__).parents[2])
        python_path = os.pathsep.join(filter(None, [package_parent, os.environ.get("PYTHONPATH")]))
        variables = {name: value for name, value in os.environ.items() if not name.startswith("CONSUL_")}
        parent_socket, child_socket = socket.socketpair()
        parent_socket.settimeout(_TIMEOUT_SECONDS)
        with child_socket:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "txconsul.testing.server_program", str(child_socket.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=self._output,
                stderr=self._output,
                pass_fds=[child_socket.fileno()],
                env={**variables, "PYTHONPATH": python_path},
                process_group=0,  # an interrupt from the terminal is for the tests, which then end this process
            )
        self._socket = parent_socket
        self._responses = parent_socket.makefile("rb")

    @property
    def pid(self) -> int:
        """The ID of the present process."""
        return self._process.pid

    def call(self, method: str, *arguments: object) -> Any:
        """Call a method of L{txconsul.testing.server_program}, and return its result. A paused process continues."""
        request = json.dumps([method, *arguments], default=os.fspath).encode() + b"\n"
        if self._is_waiting:  # the next response would be that of the earlier call
            raise _ProcessLost(self._error_message("the servers did not respond to an earlier call"))
        self._is_waiting = True
        try:
            self._process.send_signal(signal.SIGCONT)
            self._socket.sendall(request)
            line = self._responses.readline()
        except OSError as error:
            raise _ProcessLost(self._error_message(f"the servers do not respond ({error})")) from error
        if not line.endswith(b"\n"):
            raise _ProcessLost(self._error_message("the process of the servers has ended"))
        self._is_waiting = False
        succeeded, result = json.loads(line)
        if not succeeded:
            raise RuntimeError(result)
        return result

    def _call_or_respawn(self, method: str, *arguments: object) -> Any:
        """Like L{call}, but in a new process if the present one is lost."""
        with suppress(_ProcessLost):
            return self.call(method, *arguments)
        self.close()
        self._spawn()
        return self.call(method, *arguments)

    def _error_message(self, text: str) -> str:
        self._output.seek(0)
        output = self._output.read()[-_OUTPUT_BYTES:].decode(errors="replace").strip()
        return f"{text}:\n{output}" if output else text

    def start(self, count: int = 1, configuration: Mapping[str, object] | None = None) -> list[ConsulServer]:
        """
        Start servers that form a datacenter.

        @param configuration: keys and values as in a configuration file.
        """
        numbers = [*islice(self._numbers, count)]
        servers = self._call_or_respawn("start", numbers, dict(configuration or {}))
        return [
            ConsulServer(**fields, number=number, _process=self)
            for number, fields in zip(numbers, servers, strict=True)
        ]

    def replace(self, server: ConsulServer, configuration: Mapping[str, object]) -> None:
        """Start a server again on its ports: alone, empty and with these settings, whatever was done to it."""
        earlier = server.port, server.dns_port, server._index + _WRITES_MAX
        vars(server).update(self._call_or_respawn("replace", server.number, dict(configuration), *earlier))

    def end(self, servers: Sequence[ConsulServer]) -> None:
        """Stop servers for good, unless they have ended with their process."""
        with suppress(_ProcessLost):
            self.call("end", *(server.number for server in servers))

    def close(self) -> None:
        """End the process."""
        self._process.send_signal(signal.SIGKILL if self._is_waiting else signal.SIGCONT)
        with suppress(OSError):  # the other end is closed
            self._socket.shutdown(socket.SHUT_RDWR)  # a fork of the tests may have it open, too
        self._responses.close()
        self._socket.close()
        try:
            self._process.wait(_TIMEOUT_SECONDS)
        finally:
            self._process.kill()
            self._output.close()


@dataclass(eq=False)
class ConsulServer:
    """
    A running server.

    @ivar name: of its node.
    @ivar port: of the HTTP API.
    @ivar dns_port: of DNS, for UDP and TCP.
    @ivar token: the secret of C{acl.tokens.initial_management} if ACLs are enabled; otherwise empty.
    """

    name: str
    port: int
    dns_port: int
    number: int = field(repr=False)
    _process: ServerProcess = field(repr=False)
    host: str = "127.0.0.1"
    token: str = field(default="", repr=False)
    _index: int = field(default=0, repr=False)  # at the start of the test

    @property
    def pid(self) -> int:
        """The ID of its process, for signals. The servers of all fixtures share one process."""
        return self._process.pid

    @property
    def url(self) -> str:
        """The URL of the HTTP API, also for C{CONSUL_HTTP_ADDR}."""
        return f"http://{self.host}:{self.port}"

    def reset(self) -> None:
        """Empty its state. The plugin does this between tests."""
        self._process.call("reset", self.number)

    def stop(self) -> None:
        """Stop it without leaving: to other servers it has failed."""
        self._process.call("stop", self.number)

    def start(self) -> None:
        """Start it again, with its state and ports."""
        self._process.call("start_again", self.number)


class ConsulCluster(Sequence[ConsulServer]):
    """The servers of a datacenter."""

    def __init__(self, process: ServerProcess, servers: Sequence[ConsulServer]) -> None:
        self._process = process
        self._servers = servers

    @overload
    def __getitem__(self, index: int) -> ConsulServer: ...

    @overload
    def __getitem__(self, index: slice) -> Sequence[ConsulServer]: ...

    def __getitem__(self, index: int | slice) -> ConsulServer | Sequence[ConsulServer]:
        return self._servers[index]

    def __len__(self) -> int:
        return len(self._servers)

    def leader(self) -> ConsulServer:
        """The server that leads. This waits until one does."""
        leader = self._process.call("leader", *(server.number for server in self))
        return next(server for server in self if server.number == leader)

    def stop(self) -> None:
        """Stop all servers for good."""
        self._process.end(self)
