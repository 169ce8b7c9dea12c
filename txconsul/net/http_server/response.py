"""A response, and its encoding."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from http import HTTPStatus
from typing import Any

from msgspec import Struct

from txconsul.net.http_server.request import RequestUnreadable

_PLAIN = b"Content-Type: text/plain; charset=utf-8\r\n"


class BodySource(Struct, frozen=True):
    """
    What stays in memory until a body is sent.

    @ivar value: what the body is made from. Other responses may share it. It takes about C{value_bytes}.
    @ivar own_bytes: what this response holds beside it.
    """

    value: object
    value_bytes: int
    own_bytes: int = 0


class HTTPResponse(Struct):
    """
    One response.

    @ivar status: the HTTP status.
    @ivar head: further encoded header lines, each ending in CRLF. The connection adds C{Date}, C{Content-Length},
        C{Transfer-Encoding} and C{Connection}.
    @ivar body: the whole body; or an iterator of parts, each C{bytes} or a L{Deferred} of C{bytes}. The next part is
        requested when the client has read those before it. If the client disconnects or the request was C{HEAD}, the
        iterator's C{close()} is called, if it has one. If the iterator raises an error, or does not yield C{length}
        bytes, the connection is aborted, so that the client notices.
    @ivar length: the total bytes of an iterator, if known; else the body is chunked.
    @ivar close: close the connection after this response.
    @ivar source: returns the source of an iterator whose parts are made from a value in memory. Only HTTP/2 asks.
    """

    status: int
    head: bytes = b""
    body: bytes | Iterator[Any] = b""
    length: int | None = None
    close: bool = False
    source: Callable[[], BodySource] | None = None


def reason_phrase(status: int) -> str:
    """The phrase of a status; C{""} for an unknown one."""
    try:
        return HTTPStatus(status).phrase if status != 413 else "Request Entity Too Large"
    except ValueError:
        return ""


def status_line(status: int) -> bytes:
    """The first line of a response, with its CRLF."""
    return f"HTTP/1.1 {status} {reason_phrase(status)}\r\n".encode("ascii")


def plain(status: int, text: str, close: bool = False) -> HTTPResponse:
    """A response in plain text."""
    return HTTPResponse(status, _PLAIN, text.encode("utf-8"), None, close)


def unreadable(error: RequestUnreadable) -> HTTPResponse:
    """The last response of a connection, with Go's text: status, phrase and sometimes a reason."""
    text = f"{error.status} {reason_phrase(error.status)}"
    if error.status == 501:
        text = str(error)
    elif str(error):
        text += f": {error}"
    return plain(error.status, text, close=True)
