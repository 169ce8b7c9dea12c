"""
An HTTP request as the application receives it, the interface of a body's sink, and the errors of refused requests.
"""

from __future__ import annotations

import typing
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from txconsul.errors import PeerMisbehaved, TooLarge

if TYPE_CHECKING:
    from txconsul.net.http_server.parser import HeaderBlock

#: The values of C{Request.version}.
HTTP_1_0, HTTP_1_1 = 10, 11


class BodySink(typing.Protocol):
    """Stores a large body outside the memory, such as in a temporary file."""

    def write(self, data: bytes) -> object:
        """
        Store the next part. Return None, or a Deferred to wait for before the next part. If this raises an error, the
        request ends, and L{abandon} is called.
        """

    def abandon(self) -> object:
        """The rest of the body will not arrive. Called at most once, and never after a complete request."""


class Head(Struct, gc=False):
    """
    A parsed request line with its header lines; see L{Request}. Clients repeat themselves, so requests with the same
    bytes in their head usually share one.

    @ivar prepared: for the application, to keep what follows from the head alone.
    @ivar prepared_by: for the application, to recognize whether C{prepared} is its own and still valid.
    """

    method: bytes
    target: bytes
    block: HeaderBlock
    prepared: Any = None
    prepared_by: object = None


class Request(Struct, gc=False):
    """
    One request. The garbage collector does not track it, so a cycle through its sink would never be freed.

    @ivar method: as received, C{b"GET"}; it may be unknown.
    @ivar target: path and query as received, still escaped, from the first slash (after the host in an absolute URL),
        or C{b"*"}.
    @ivar headers: values by lower-case name. If a name is repeated, its first value (as in Go's Header.Get). Requests
        share this dictionary: do not change it.
    @ivar client: C{"ip:port"}, or C{"unix"}.
    @ivar version: 10 or 11.
    @ivar keep_alive: whether the client allows further requests on the connection.
    @ivar body: the whole body, or C{b""} if C{sink} has it.
    @ivar sink: the L{BodySink} that has stored the complete body.
    @ivar head: None if the request was not received on a connection.
    @ivar has_tls: whether that connection is encrypted.
    """

    method: bytes
    target: bytes
    headers: dict[bytes, bytes]
    client: str
    version: int = HTTP_1_1
    keep_alive: bool = True
    body: bytes = b""
    sink: Any = None
    head: Head | None = None
    has_tls: bool = False

    def header(self, name: bytes) -> bytes | None:
        """The value of a header, by its lower-case name."""
        return self.headers.get(name)


class RequestUnreadable(PeerMisbehaved):
    """
    The received bytes are not a valid request, or not a supported one. The connection must be closed.

    @ivar status: the HTTP status of the response.
    """

    def __init__(self, status: int, text: str = "") -> None:
        super().__init__(text)
        self.status = status


class BodyTooLarge(TooLarge):
    """
    A body exceeds the application's limit.

    @ivar length: the announced length, or the received length of a chunked body; in bytes, like C{limit}.
    """

    def __init__(self, length: int, limit: int) -> None:
        super().__init__(f"Request body({length} bytes) too large, max size: {limit} bytes")
        self.length = length
        self.limit = limit


class BodyRefused(Exception):
    """
    A body was refused. The connection must be closed after the response.

    @ivar request: the request, without its body.
    @ivar reason: L{BodyTooLarge}, or an error of the sink or the application.
    """

    def __init__(self, request: Request, reason: Exception) -> None:
        super().__init__(str(reason))
        self.request = request
        self.reason = reason
