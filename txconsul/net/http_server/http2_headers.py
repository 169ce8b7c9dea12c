"""
Translates between the headers of HTTP/2 and the heads of HTTP/1.1, without I/O.

Source: RFC 9113, section 8.
"""

from __future__ import annotations

import re

from txconsul.errors import PeerMisbehaved
from txconsul.net.http2.header_compression import Fields, encode_string
from txconsul.net.http_server.request import RequestUnreadable

_PSEUDO_HEADERS = frozenset({b":method", b":scheme", b":authority", b":path"})
_OF_CONNECTION = frozenset({b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"})
_OF_TE = (b"trailers", b"")
_match_name = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+").fullmatch


class MalformedRequest(PeerMisbehaved):
    """The fields of a request break a rule of HTTP/2, so its stream is reset."""


def request_head(fields: Fields | None, *, has_body: bool) -> tuple[bytes, int | None]:
    """
    Return the head of HTTP/1.1 for a request, and the length of its body; None if that is to be sent in chunks.

    No field can add a line or change where the body ends. The parser of HTTP/1.1 checks the rest.

    @param fields: None if they are too large.
    @raise MalformedRequest, RequestUnreadable: the request is refused by a reset, or by a response.
    """
    if fields is None:
        raise RequestUnreadable(431)
    pseudo_headers: dict[bytes, bytes] = {}
    lines: list[bytes] = []
    cookies: list[bytes] = []
    length = None
    for position, (name, value) in enumerate(fields):
        if 10 in value or 13 in value or 0 in value:
            raise MalformedRequest("the value of a header has a line break or a null byte")
        if name in _PSEUDO_HEADERS and name not in pseudo_headers and position == len(pseudo_headers):
            pseudo_headers[name] = value
        elif name in _OF_CONNECTION or not _match_name(name) or (name == b"te" and value.lower() not in _OF_TE):
            raise MalformedRequest(f"the header {name[:40]!r} is not allowed here")
        elif name == b"cookie":
            cookies.append(value)
        elif name != b"host" or b":authority" not in pseudo_headers:
            lines.append(b"%b: %b\r\n" % (name, value))
            if name == b"content-length":
                if length is not None or not value.isdigit() or len(value) > 18 or (int(value) and not has_body):
                    raise MalformedRequest("the Content-Length is not that of the body")
                length = int(value)
    method, path = pseudo_headers.get(b":method", b""), pseudo_headers.get(b":path", b"")
    if method == b"CONNECT":
        raise RequestUnreadable(405)
    if not _match_name(method.lower()) or path[:1] not in (b"/", b"*") or b":scheme" not in pseudo_headers:
        raise MalformedRequest("the method, the scheme or the path is missing or invalid")
    if b":authority" in pseudo_headers or not any(name == b"host" for name, _ in fields):  # a probe may name no host
        lines.append(b"host: %b\r\n" % pseudo_headers.get(b":authority", b""))
    if cookies:
        lines.append(b"cookie: %b\r\n" % b"; ".join(cookies))
    if has_body and length is None:
        lines.append(b"transfer-encoding: chunked\r\n")
    return b"%b %b HTTP/1.1\r\n%b\r\n" % (method, path, b"".join(lines)), length if has_body else 0


def response_headers(head: bytes) -> bytes:
    """Return the encoded headers for the head of one of our responses, which has no empty line at its end."""
    first, *lines = head.split(b"\r\n")
    encoded = [b"\x08\x03" + first[9:12]]  # :status, by its index in the static table
    for line in lines:
        name, _, value = line.partition(b":")
        name = name.lower()
        if name not in _OF_CONNECTION:
            encoded.append(b"\0" + encode_string(name) + encode_string(value.strip(b" \t")))
    return b"".join(encoded)
