"""A response of the agent that does not end: its body is read line by line."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from txconsul.client.errors import Refused, Unreachable
from txconsul.client.runtime.tasks import AgentStream, Runtime
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.response_reader import ResponseReader

#: The longest line. That of a service with 100,000 instances has about 10 MB.
LINE_BYTES_MAX = 64 << 20


class SilentAgent(Unreachable):
    """The agent has sent nothing in time."""


class ResponseLines:
    """One request on a connection of its own, which stays open until L{close}."""

    def __init__(self, runtime: Runtime, what: str, agent: str, seconds: float) -> None:
        """
        Prepare the request. C{what} and C{agent} name it in errors.

        @param seconds: the longest silence.
        """
        self._runtime = runtime
        self._what, self._agent = what, agent
        self._seconds = seconds
        self._reader = ResponseReader()
        self._stream: AgentStream | None = None
        self._unfinished = bytearray()

    async def open(self, connect: Callable[[], Awaitable[AgentStream]], request: bytes) -> None:
        """
        Send the request, and wait for the head of its response.

        @raise Unreachable: there is no response.
        @raise Refused: its status is not 200.
        """
        reader = self._reader
        with self._closing_after_error():
            self._stream = await connect()
            self._stream.write(request)
            while reader.status != 200 and not reader.is_complete:
                await self._receive()
            if reader.status != 200:
                text = b"".join(reader.body).decode("utf-8", "replace").strip()
                raise Refused(reader.status, f"{self._what}: {reader.status} {reader.reason}: {text}")

    @property
    def content_type(self) -> str:
        """Return that header of the response."""
        return self._reader.headers.get("content-type", "")

    async def read(self) -> list[bytearray]:
        """
        Wait for more of the body, and return the lines that are complete by it.

        @raise Unreachable: the response has ended, or the agent is silent.
        """
        reader = self._reader
        with self._closing_after_error():
            while not reader.body:
                if reader.is_complete:
                    raise TransportFailed("the agent has ended the response")
                await self._receive()
            received = b"".join(reader.body)
            reader.body.clear()
            self._unfinished += received
            if len(self._unfinished) > LINE_BYTES_MAX:
                raise TransportFailed(f"a line has more than {LINE_BYTES_MAX} bytes")
        if b"\n" not in received:
            return []
        *lines, self._unfinished = self._unfinished.split(b"\n")
        return lines

    def close(self) -> None:
        """Close the connection."""
        self._reader.close()
        if self._stream is not None:
            self._stream.abort()

    async def _receive(self) -> None:
        assert self._stream is not None
        if received := await self._stream.read():
            self._reader.feed(received)
        else:
            self._reader.connection_closed()

    @contextmanager
    def _closing_after_error(self) -> Iterator[None]:
        try:
            with self._runtime.timeout(self._seconds):
                yield
        except BaseException as error:
            self.close()
            if isinstance(error, TimeoutError):
                raise SilentAgent(f"{self._what}: no response from {self._agent} within {self._seconds:g} s") from None
            if isinstance(error, TransportFailed):
                raise Unreachable(f"{self._what}: {error}") from None
            raise
