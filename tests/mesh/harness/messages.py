"""Requests and responses of HTTP/1.1, HTTP/2 and gRPC. The names of headers are in lower case."""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

#: The header in which an application gives its name.
APPLICATION = "x-application"
GRPC = "application/grpc"


@dataclass
class Request:
    """
    What an application has received.

    @ivar protocol: C{http}, C{http2}, or C{tcp} for other data, which is the C{body}.
    @ivar path: with the query.
    @ivar headers: C{host} is also the authority of HTTP/2.
    """

    protocol: str
    method: str = ""
    path: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""


@dataclass
class Response:
    """What an application sends, or a client has received."""

    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    trailers: dict[str, str] = field(default_factory=dict)

    @property
    def application(self) -> str:
        """The name of the application that responded; empty if Envoy did."""
        return self.headers.get(APPLICATION, "")

    @property
    def grpc_status(self) -> int | None:
        """The status of a gRPC call."""
        status = (self.headers | self.trailers).get("grpc-status")
        return None if status is None else int(status)

    def json(self) -> Any:
        """The body, decoded."""
        return json.loads(self.body)


def grpc_frame(message: bytes) -> bytes:
    """The body of a gRPC request or response with one message."""
    return b"\0" + len(message).to_bytes(4) + message


def header_map(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Headers by name. The values of repeated ones are joined by commas."""
    joined: dict[str, str] = {}
    for name, value in headers:
        name = name.lower()
        joined[name] = f"{joined[name]},{value}" if name in joined else value
    return joined
