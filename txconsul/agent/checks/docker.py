"""
The Docker check: runs a program in a container by the API of Docker's daemon. The exit code means the same as for a
script check.

Source: Consul's documentation of Docker checks; Docker Engine API, "Exec".
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, TypeVar
from urllib.parse import quote, urlsplit

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.protocol import Factory
from twisted.internet.task import deferLater
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.agent.checks.output_limits import with_size
from txconsul.agent.checks.script import status_of_exit
from txconsul.errors import InvalidRequest, PeerMisbehaved, TxconsulError
from txconsul.interfaces import ICheck, INetwork
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.host_port import split_address
from txconsul.net.dialing import CannotDial, Target, as_go_error, dial
from txconsul.net.http.http1 import HTTPClientProtocol, Response
from txconsul.records.health import CRITICAL, CheckResult

T = TypeVar("T")

#: The daemon's address without DOCKER_HOST.
DEFAULT_HOST = "unix:///var/run/docker.sock"
#: Bytes that are kept of a JSON response; usual ones have a kilobyte or two.
RESPONSE_BYTES_MAX = 64 * 1024
PORT = 2375
#: Seconds between two requests whether the program has ended.
AGAIN_SECONDS = 0.1


class Daemon(NamedTuple):
    """
    The address of Docker's daemon.

    @ivar host: for the Host header.
    @ivar base: prefix of all paths.
    """

    target: Target
    host: str
    base: str


def daemon_of(host: str) -> Daemon:
    """
    Parse the daemon's address.

    @param host: as in C{DOCKER_HOST}: C{unix://PATH} or C{tcp://HOST:PORT}.
    @raise InvalidRequest: it has another form.

    >>> daemon_of("unix:///run/docker.sock").target.path
    '/run/docker.sock'
    """
    kind, separator, rest = host.partition("://")
    if separator and kind == "unix" and rest:
        return Daemon(Target("", 0, None, rest), "docker", "")
    if separator and kind in ("tcp", "http"):
        url = urlsplit(f"http://{rest}")
        try:
            name, port = split_address(url.netloc, PORT)
        except ValueError as error:
            raise InvalidRequest(f"unable to parse docker host `{host}`: {error}") from None
        return Daemon(Target(name, port), url.netloc, url.path.rstrip("/"))
    raise InvalidRequest(f"unable to parse docker host `{host}`")


class _Failed(TxconsulError):
    """A request to the daemon failed; the text says which, and why."""


class _Created(msgspec.Struct):
    id: str = msgspec.field(name="Id")


class _Inspected(msgspec.Struct):
    running: bool = msgspec.field(name="Running", default=False)
    exit_code: int | None = msgspec.field(name="ExitCode", default=0)


@implementer(ICheck)
class DockerCheck:
    """
    Runs a program in a container.

    @param container: its ID or name.
    @param arguments: the program and its arguments.
    @param timeout: seconds until the result is critical. The program is not ended.
    @param output_size_max: bytes of the output that are kept.
    """

    def __init__(
        self,
        network: INetwork,
        daemon: Daemon,
        container: str,
        arguments: Sequence[str],
        timeout: float,
        output_size_max: int,
    ) -> None:
        self._network = network
        self._daemon = daemon
        self._container = container
        self._arguments = arguments
        self._timeout = timeout
        self._output_size_max = output_size_max

    def run(self) -> Deferred[CheckResult]:
        result: Deferred[CheckResult] = Deferred.fromCoroutine(self._run())
        return result.addTimeout(self._timeout, self._network.clock).addErrback(self._failed)

    def _failed(self, reason: Failure) -> CheckResult:
        if reason.check(DeferredTimeout):
            return CheckResult(
                status=CRITICAL, output=f"Timed out ({format_duration(int(self._timeout * SECOND))}) running check"
            )
        reason.trap(_Failed)
        return CheckResult(status=CRITICAL, output=reason.getErrorMessage())

    async def _run(self) -> CheckResult:
        name = await self._create()
        started = await self._start(name)
        output = with_size(started.text, len(started.body), started.body_size)
        return CheckResult(status=status_of_exit(await self._inspect(name)), output=output)

    async def _create(self) -> str:
        body = {
            "AttachStdin": False,
            "AttachStdout": True,
            "AttachStderr": True,
            "Tty": False,
            "Cmd": list(self._arguments),
        }
        response = await self._request("create", "POST", f"/containers/{quote(self._container, safe='')}/exec", body)
        container = self._container
        if response.status == 404:
            raise _Failed(f"create exec failed for unknown container {container}")
        if response.status == 409:
            raise _Failed(f"create exec failed since container {container} is paused or stopped")
        if response.status != 201:
            status, text = response.status, response.text
            raise _Failed(f"create exec failed for container {container} with status {status}: {text}")
        return self._decode("create", response, _Created).id

    async def _start(self, name: str) -> Response:
        # With a terminal, the output is plain; without one, Docker frames it.
        body = {"Detach": False, "Tty": True}
        response = await self._request(
            "start", "POST", f"/exec/{quote(name, safe='')}/start", body, self._output_size_max
        )
        if response.status == 409:
            raise _Failed(f"start exec failed since container {self._container} is paused or stopped")
        self._require_ok("start", name, response)
        return response

    async def _inspect(self, name: str) -> int | None:
        while True:
            response = await self._request("inspect", "GET", f"/exec/{quote(name, safe='')}/json", None)
            self._require_ok("inspect", name, response)
            inspected = self._decode("inspect", response, _Inspected)
            if not inspected.running:
                return inspected.exit_code
            # The output may end before the program does.
            await deferLater(self._network.clock, AGAIN_SECONDS)

    def _require_ok(self, what: str, name: str, response: Response) -> None:
        if response.status == 404:
            raise _Failed(f"{what} exec failed for container {self._container}: invalid exec id {name}")
        if response.status != 200:
            status, text = response.status, response.text
            raise _Failed(f"{what} exec failed for container {self._container} with status {status}: {text}")

    def _decode(self, what: str, response: Response, shape: type[T]) -> T:
        try:
            return msgspec.json.decode(response.body, type=shape)
        except msgspec.MsgspecError as error:
            text = f"{what} exec response for container {self._container} cannot be parsed: {error}"
            raise _Failed(text) from None

    async def _request(
        self, what: str, method: str, path: str, body: object, kept: int = RESPONSE_BYTES_MAX
    ) -> Response:
        data = b"" if body is None else msgspec.json.encode(body)
        lines = [f"{method} {self._daemon.base}{path} HTTP/1.1", f"Host: {self._daemon.host}", "Connection: close"]
        if body is not None:
            lines += ["Content-Type: application/json", f"Content-Length: {len(data)}"]
        request = "\r\n".join((*lines, "", "")).encode() + data
        factory = Factory.forProtocol(HTTPClientProtocol)
        try:
            client = await dial(self._network, self._daemon.target, factory, self._timeout)
            response: Response = await client.request(request, body_size_max=kept).addErrback(as_go_error)
        except (CannotDial, PeerMisbehaved) as error:
            raise _Failed(f"{what} exec failed for container {self._container}: {error}") from error
        client.close()
        return response

    def stop(self) -> None:
        """See L{ICheck}."""
