"""
Parses HTTP/1.1 requests, without I/O. A request's I{head} is its request line with its header lines. Its I{target} is
the path with the query. A I{block} is the HTTP version with the header lines. A I{sink} is an object that stores a
large body outside the memory, such as in a temporary file.

Rule 1: a head is parsed only when it is complete. So the result does not depend on how the bytes were split, and a slow
client causes no repeated work.
Rule 2: input that two programs could read differently is refused: bare line feeds, folded lines, two lengths, a length
together with C{Transfer-Encoding}.

This module parses the request line, since Consul handles unknown methods itself; httptools (llhttp) parses the header
lines. Clients repeat the same header lines, and often the whole head, so the results are cached by their bytes.

Sources: RFC 9112 (syntax, framing), RFC 9110 (Expect, Host); Go's net/http for statuses and messages, which Consul's
clients see.
Departures from Go: bare line feeds, folded header lines, C{Transfer-Encoding} together with C{Content-Length} or in
HTTP/1.0, and C{CONNECT} are refused.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import httptools
from msgspec import Struct

from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.net.http_server.body_reader import CHUNKED, BodyReader
from txconsul.net.http_server.request import (
    HTTP_1_0,
    HTTP_1_1,
    BodyRefused,
    BodySink,
    BodyTooLarge,
    Head,
    Request,
    RequestUnreadable,
)

#: Consul's C{http_config.max_header_bytes} if it is unset, 0 or negative: Go's DefaultMaxHeaderBytes.
HEADER_BYTES_MAX_DEFAULT = 1 << 20
#: Go reads this much beyond the limit before it responds with 431; clients near the limit would notice a difference.
HEADER_BYTES_SLACK = 4096
#: Header lines of a request. Real clients send about ten. Without a limit, a MiB of tiny lines would become tens of MiB
#: of objects.
HEADERS_MAX = 1000
#: The value of a header that is interpreted. Others, such as the cookies of a proxy, count only for the whole head.
VALUE_BYTES_MAX = 32 << 10
#: The name of a method. The longest registered one has 17 letters.
METHOD_BYTES_MAX = 32
#: Path and query together. Proxies pass on 8 to 60 KiB.
TARGET_BYTES_MAX = 64 << 10
#: Memory for all unfinished requests of a listener. Above it, a request that holds more than an equal share is refused
#: when it grows. So a thousand slow clients with large bodies cannot fill the memory, and small requests still succeed.
HELD_BYTES_MAX = 32 << 20
#: The share of the budget for cached header blocks, and the longest of them. Each token has a block of its own.
CACHED_BLOCKS_SHARE = 1 / 8
CACHED_BLOCK_BYTES_MAX = 2048
#: The share of the budget for cached heads, and the longest head that is cached.
CACHED_HEADS_SHARE = 1 / 12
CACHED_HEAD_BYTES_MAX = 1024
#: Memory beside the text: of a block, of a head with what the application prepares, and of a line or a parameter.
_BLOCK_BYTES, _HEAD_BYTES, _LINE_BYTES, _PARAMETER_BYTES = 400, 300, 100, 250

_CLOSE, _KEEP_ALIVE, _EXPECT_CONTINUE, _EXPECT_OTHER, _HOST, _HOSTS = 1, 2, 4, 8, 16, 32
_SPECIAL_HEADERS = frozenset({b"host", b"content-length", b"transfer-encoding", b"connection", b"expect"})
_INTERPRETED_HEADERS = _SPECIAL_HEADERS | {b"x-consul-token", b"authorization", b"cache-control", b"accept-encoding"}

#: Reasons for a refusal that are used in several places.
_BAD_HEADERS = "malformed header line"
_LONE_LINE_FEED = "a line ends without a carriage return"
_BAD_TARGET = "the target is neither a path nor an address"

_METHOD = rb"[!#$%%&'*+\-.^_`|~0-9A-Za-z]{1,%d}" % METHOD_BYTES_MAX
#: The groups are the method, the target, and the block: the minor version with the header lines after it.
_match_head = re.compile(rb"(?s)(%b) ([^\x00-\x20\x7f]+) HTTP/1\.([01](?:\r\n.*|\Z))" % _METHOD).match
_match_other_version = re.compile(rb"%b [^\x00-\x20\x7f]+ HTTP/\d+\.\d+(?:\r\n|\Z)" % _METHOD).match
_search_bare_line_feed = re.compile(rb"(?<!\r)\n").search


class HeaderBlock(Struct, gc=False):
    """
    The version and the header lines of a request. It receives httptools' callbacks.

    @ivar headers: the first value of each header, by its name in lower case.
    @ivar length: the length of the body, or L{CHUNKED} if the body is chunked.
    @ivar flags: bits for what the headers say: C{_CLOSE} and C{_KEEP_ALIVE} for C{Connection}, C{_EXPECT_CONTINUE} and
        C{_EXPECT_OTHER} for C{Expect}, C{_HOST} for a first C{Host} header, and C{_HOSTS} for a further one.
    @ivar lines: the number of header lines.
    @ivar version: 11 for HTTP/1.1, and 10 for HTTP/1.0.
    @ivar has_body: whether the headers announce a body, or include C{Expect}.
    @ivar prepared: a place where the application caches what it derives from these lines alone.
    """

    headers: dict[bytes, bytes] = {}
    length: int = 0
    flags: int = 0
    lines: int = 0
    version: int = HTTP_1_1
    keep_alive: bool = True
    has_body: bool = False
    prepared: Any = None

    def on_header(self, name: bytes, value: bytes) -> None:
        """
        Store one header, and note what it says about the host, the body's length and the connection. httptools calls
        this for each header line.

        @raise RequestUnreadable: there are too many lines, the transfer encoding is not supported, or the value is too
            long for a header that txconsul interprets. Other headers are limited only by the size of the whole head.
        """
        self.lines += 1
        if self.lines > HEADERS_MAX:
            raise RequestUnreadable(431)
        name = name.lower()
        value = value.strip(b" \t")
        self.headers.setdefault(name, value)
        if len(value) > VALUE_BYTES_MAX and name in _INTERPRETED_HEADERS:
            raise RequestUnreadable(431, f"{name.decode()} has more than {VALUE_BYTES_MAX} bytes")
        if name not in _SPECIAL_HEADERS:
            return
        if name == b"host":
            self.flags |= _HOSTS if self.flags & _HOST else _HOST
        elif name == b"content-length":
            self.length = int(value)
        elif name == b"transfer-encoding":
            if value.lower() != b"chunked":
                raise RequestUnreadable(501, "Unsupported transfer encoding")
            self.length = CHUNKED
        elif name == b"connection":
            # The value is a list with commas. With a comma at each end too, a search matches only whole options.
            options = b",%b," % value.lower().translate(None, b" \t")
            if b",close," in options:
                self.flags |= _CLOSE
            if b",keep-alive," in options:
                self.flags |= _KEEP_ALIVE
        elif name == b"expect" and value:
            self.flags |= _EXPECT_CONTINUE if value.lower() == b"100-continue" else _EXPECT_OTHER


def _parse_block(block: bytes) -> HeaderBlock:
    """
    Parse the header lines of a request with httptools, which is given a dummy request line before them.

    @param block: the last digit of the HTTP version, followed by the header lines.
    @raise RequestUnreadable: the lines are malformed, too many, name no single host, or give the body a framing that is
        not supported.
    """
    # Check for bare line feeds before httptools does, so that the error is the same as when the head arrives in parts.
    if block.count(b"\n") != block.count(b"\r\n"):
        raise RequestUnreadable(400, _LONE_LINE_FEED)
    parsed = HeaderBlock()
    try:
        httptools.HttpRequestParser(parsed).feed_data(b"GET / HTTP/1.1%b\r\n\r\n" % block[1:])
    except httptools.HttpParserUpgrade:
        pass  # an offer to upgrade the protocol, which the server may ignore (RFC 9110, 7.8)
    except httptools.HttpParserError as error:
        # httptools calls parsed.on_header for each line. If that raises an error, it is the context of httptools' own.
        refusal = error.__context__
        raise refusal if isinstance(refusal, RequestUnreadable) else RequestUnreadable(400, _BAD_HEADERS) from None
    flags = parsed.flags
    if block.startswith(b"0"):
        # HTTP/1.0 needs no Host header, and keeps the connection open only if the client asks for that.
        parsed.version, parsed.keep_alive = 10, flags & (_KEEP_ALIVE | _CLOSE) == _KEEP_ALIVE
    elif flags & (_HOST | _HOSTS) != _HOST:
        raise RequestUnreadable(400, "too many Host headers" if flags & _HOST else "missing required Host header")
    elif flags & _CLOSE:
        parsed.keep_alive = False
    parsed.has_body = bool(parsed.length or flags & (_EXPECT_CONTINUE | _EXPECT_OTHER))
    return parsed


def _request_line_error(head: bytes) -> RequestUnreadable:
    """Return the error for an invalid request line: status 505 if only its HTTP version is wrong, and otherwise 400."""
    if _match_other_version(head) is not None:
        return RequestUnreadable(505, "unsupported protocol version")
    return RequestUnreadable(400, "malformed request line")


def _check_target_size(data: bytes) -> None:
    """
    Check that the target (path and query) in the request line at the start of C{data} is not too long.

    @raise RequestUnreadable: it has more than L{TARGET_BYTES_MAX} bytes.
    """
    # The target lies between the first two spaces. `start` is 0 if no space follows the method.
    start = data.find(b" ", 0, METHOD_BYTES_MAX + 1) + 1
    end = start + TARGET_BYTES_MAX + 1
    if start and len(data) >= end and data.find(b" ", start, end) < 0:
        raise RequestUnreadable(414, f"path and query have more than {TARGET_BYTES_MAX} bytes")


def _normalize_target(method: bytes, target: bytes) -> bytes:
    """
    Return the path and query of a target that is a whole URL, such as C{http://host/path}. The target C{*} of
    C{OPTIONS} is returned unchanged.

    @raise RequestUnreadable: the method is C{CONNECT}, or the target is not valid for the method (RFC 9112, 3.2).
    """
    if method == b"CONNECT":
        raise RequestUnreadable(405)
    if target == b"*" and method == b"OPTIONS":
        return target
    scheme, separator, rest = target.partition(b"://")
    if not separator or scheme.lower() not in (b"http", b"https"):
        raise RequestUnreadable(400, _BAD_TARGET)
    authority = re.split(rb"[/?]", rest, maxsplit=1)[0]
    path = rest[len(authority) :]
    if not authority:
        raise RequestUnreadable(400, _BAD_TARGET)
    return path if path.startswith(b"/") else b"/" + path


class Rules:
    """
    What all connections of a listener share: limits, caches, and the function that decides how a body is received.

    @param header_bytes_max: Consul's C{http_config.max_header_bytes}; 0 or less means the default.
    @param take_body: called with a request that announces a body, when its head is complete. It returns the limit in
        bytes, and the sink for the body or None to keep it in memory. If it raises an error, the body is refused.
    @param budget: the memory limit that these caches share with the agent's other caches.

    @ivar blocks: the cache of parsed header blocks, by their bytes.
    @ivar heads: the cache of parsed heads, by their bytes.
    @ivar held: the bytes that unfinished requests, which have arrived only in part, hold in memory.
    @ivar held_max: the limit for C{held}. It is never smaller than the largest body that the application accepts.
    @ivar unfinished: the number of unfinished requests.
    """

    __slots__ = ("blocks", "head_bytes_max", "heads", "held", "held_max", "take_body", "unfinished")

    def __init__(
        self,
        header_bytes_max: int,
        take_body: Callable[[Request], tuple[int, BodySink | None]],
        budget: Budget | None = None,
    ) -> None:
        limit = header_bytes_max if header_bytes_max > 0 else HEADER_BYTES_MAX_DEFAULT
        # Go's server, and so Consul, accepts this much more than the configured limit.
        self.head_bytes_max = limit + HEADER_BYTES_SLACK
        self.take_body = take_body
        budget = budget or Budget()
        self.blocks: SizedCache[bytes, HeaderBlock] = SizedCache("http_headers", budget, share=CACHED_BLOCKS_SHARE)
        self.heads: SizedCache[bytes, Head] = SizedCache("http_heads", budget, share=CACHED_HEADS_SHARE)
        self.held = 0
        self.held_max = HELD_BYTES_MAX
        self.unfinished = 0

    def parse_head(self, data: bytes) -> Head:
        """
        Parse a request line with its header lines, and cache the result. The header lines are also cached by
        themselves, since requests for different paths often share them.

        @param data: the head, without the empty line at its end.
        @raise RequestUnreadable: the head is malformed or too long.
        """
        size = len(data)
        # The limit includes the four bytes of CRLF CRLF that end the head.
        if size + 4 > self.head_bytes_max:
            raise RequestUnreadable(431)
        if size > TARGET_BYTES_MAX:
            _check_target_size(data)
        match = _match_head(data)
        if match is None:
            raise _request_line_error(data)
        # `lines` is the unparsed block: the last digit of the HTTP version, followed by the header lines.
        method, target, lines = match.groups()
        block = self.blocks.get(lines)
        if block is None:
            block = _parse_block(lines)
            if len(lines) <= CACHED_BLOCK_BYTES_MAX:
                # The last argument estimates the memory of the entry. A full cache may ignore the offer.
                self.blocks.offer(lines, block, _BLOCK_BYTES + block.lines * _LINE_BYTES + 3 * len(lines))
        else:
            self.blocks.hits += 1
        # 47 is "/": a usual target starts with it.
        if target[0] != 47 or method == b"CONNECT":
            target = _normalize_target(method, target)
        head = Head(method, target, block)
        if size <= CACHED_HEAD_BYTES_MAX:
            # The estimate of the head's memory includes its header lines, which it keeps even if the block is evicted.
            parts_bytes = block.lines * _LINE_BYTES + target.count(b"&") * _PARAMETER_BYTES
            self.heads.offer(data, head, _HEAD_BYTES + 4 * size + parts_bytes)
        return head


class RequestReader:
    """
    Parses the requests of one connection.

    L{receive} takes bytes, and returns the first request that they complete; L{next} returns each further one. Bytes of
    later requests stay here, so the caller decides how far it reads ahead. After an error, the reader can no longer be
    used.

    @ivar empty: whether there are no unread bytes, and no incomplete request.
    @ivar client: the client's address, which each request gets.
    @ivar expecting: whether the client waits for C{100 Continue} before it sends the body. The caller resets it.
    @ivar waiting: the Deferred of a sink that is busy, or None. When it fires, the caller sets this to None and calls
        L{next}.
    @ivar _rules: the limits and caches that all connections of the listener share.
    @ivar _data: the buffer of received bytes. It becomes a C{bytearray} when more must be appended.
    @ivar _at: the offset of the first byte in the buffer that is not parsed yet.
    @ivar has_tls: whether the connection is encrypted. Each request gets this value.
    @ivar _scanned: the offset up to which an incomplete head has been searched for its end, or 0.
    @ivar _line_seen: whether the request line of an incomplete head has been validated.
    @ivar _request: the request whose body is still arriving, or None.
    @ivar _body: the reader of that body.
    @ivar _counted: the bytes that this reader has added to the listener's count of memory for unfinished requests.
    """

    __slots__ = (
        "_at",
        "_body",
        "_counted",
        "_data",
        "_line_seen",
        "_request",
        "_rules",
        "_scanned",
        "client",
        "empty",
        "expecting",
        "has_tls",
        "waiting",
    )

    def __init__(self, client: str, rules: Rules) -> None:
        self.client = client
        self.has_tls = False
        self._rules = rules
        self._data: bytes | bytearray = b""
        self._at = 0
        self._scanned = 0
        self._counted = 0
        self._line_seen = False
        self._request: Request | None = None
        self._body: BodyReader | None = None
        self.empty = True
        self.expecting = False
        self.waiting: object = None

    @property
    def held(self) -> int:
        """The number of buffered bytes that are not parsed yet."""
        return len(self._data) - self._at

    @property
    def in_body(self) -> bool:
        """Whether a head is complete, but its body is not."""
        return self._request is not None

    def receive(self, data: bytes) -> Request | None:
        """
        Add received bytes, and return the first request that they complete, or None if they complete none.

        @raise RequestUnreadable: the bytes are not a valid request.
        @raise BodyRefused: the body is too large, or its sink failed.
        """
        if self.empty:
            # In the common case, the bytes start with a whole head, which needs no buffering.
            head, end, rest = data.partition(b"\r\n\r\n")
            # 13 is a carriage return: empty lines before the request are skipped on the slower path below.
            if end and data[0] != 13:
                if rest:
                    self.hold(rest)
                return self._start_request(head)
        self.hold(data)
        return self.next()

    def hold(self, data: bytes) -> None:
        """Append received bytes to the buffer without parsing them. L{next} parses them later."""
        buffer = self._data
        if not buffer:
            self._data = data
            self._at = 0
            self.empty = False
        else:
            if not isinstance(buffer, bytearray):
                buffer = self._data = bytearray(buffer[self._at :])
                self._at = 0
            buffer += data

    def next(self) -> Request | None:
        """
        Parse and return the next request in the buffer, or None if it is incomplete.

        @raise RequestUnreadable: the bytes are not a valid request.
        @raise BodyRefused: the body is too large, or its sink failed.
        """
        if self._request is not None:
            return self._continue_body(self._request)
        data = self._data
        at = self._at
        end = data.find(b"\r\n\r\n", self._scanned or at)
        # The head is incomplete, or an empty line comes before it (13 is a carriage return).
        if end < 0 or data[at] == 13:
            return self._buffer_partial_head()
        if data.__class__ is not bytes:
            # The buffer is a bytearray, since it was filled in parts. The head must be bytes, to be a key of the cache.
            # Also reset the state of the search for the head's end, and stop counting its memory as unfinished.
            data = self._data = bytes(data)
            self._scanned = 0
            self._line_seen = False
            self._release()
        self._skip(end + 4)
        return self._start_request(data[at:end])

    def _start_request(self, data: bytes) -> Request | None:
        """
        Make a request from a complete head, which is parsed unless it is cached. Return None if the body is incomplete.

        @param data: the head without the empty line at its end. The buffer starts with the request's body.
        """
        heads = self._rules.heads
        head = heads.get(data)
        if head is None:
            head = self._rules.parse_head(data)
        else:
            heads.hits += 1
        block = head.block
        # The request has no body (b"") and no sink (None) yet.
        request = Request(
            head.method,
            head.target,
            block.headers,
            self.client,
            block.version,
            block.keep_alive,
            b"",
            None,
            head,
            self.has_tls,
        )
        return self._start_body(request, block) if block.has_body else request

    def make_last(self) -> None:
        """
        Mark the request whose body is being read as the last one, so that the connection closes after its response.
        """
        if self._request is not None:
            self._request.keep_alive = False

    def abandon(self) -> None:
        """Stop reading: free all memory, and call C{abandon} on the sink of an incomplete body."""
        request, self._request = self._request, None
        self._data = b""
        self._body = None
        self.empty = True
        self._release()
        if request is not None and request.sink is not None:
            request.sink.abandon()

    def _count(self, size: int) -> None:
        """
        Record that this connection's unfinished request now holds C{size} bytes of the memory that all connections of
        the listener share.

        @raise RequestUnreadable: the shared limit is exceeded, and this request holds more than an equal share of it.
        """
        rules = self._rules
        if not self._counted:
            rules.unfinished += 1
        rules.held += size - self._counted
        self._counted = size
        if rules.held > rules.held_max and size > rules.held_max // rules.unfinished:
            raise RequestUnreadable(503, "too many unfinished requests")

    def _release(self) -> None:
        """Stop counting this connection's request against the listener's memory for unfinished requests."""
        if self._counted:
            self._rules.held -= self._counted
            self._rules.unfinished -= 1
            self._counted = 0

    def _buffer_partial_head(self) -> Request | None:
        """
        Keep an incomplete head in the buffer, and refuse it early if it is already malformed or too long.

        C{_scanned} remembers how far the bytes were checked, so that they are not checked again. The result is None,
        unless a complete request follows empty lines at the start of the buffer.
        """
        data, at = self._data, self._at
        while data[at : at + 2] == b"\r\n":
            at += 2  # empty lines before a request are skipped (RFC 9112, 2.2)
        if at >= len(data):
            self._data = b""
            self._at = self._scanned = 0
            self.empty = True
            self._release()
            return None
        if at != self._at:
            # Empty lines were skipped, so parse again from behind them.
            self._at = at
            self._scanned = 0
            return self.next()
        # Move the head to the start of a bytearray, to which its later parts can be appended without another copy.
        if not isinstance(data, bytearray) or at:
            data = self._data = bytearray(data[at:])
            self._at = 0
        start = max(self._scanned - 1, 0)  # earlier calls have checked the bytes before this offset
        # Validate the request line once, as soon as it is complete.
        if not self._line_seen and data.find(b"\n", start) >= 0:
            partial_head = bytes(data)
            if len(partial_head) > TARGET_BYTES_MAX:
                _check_target_size(partial_head)
            if _match_head(partial_head) is None:
                raise _request_line_error(partial_head)
            self._line_seen = True
        if _search_bare_line_feed(data, start) is not None:
            raise RequestUnreadable(400, _LONE_LINE_FEED)
        if len(data) > self._rules.head_bytes_max:
            raise RequestUnreadable(431)
        # The last three bytes may begin the CRLF CRLF that ends the head, so they are searched again.
        # The offset is at least 1, because 0 means "not scanned".
        self._scanned = max(len(data) - 3, 1)
        self._count(len(data))
        return None

    def _start_body(self, request: Request, block: HeaderBlock) -> Request | None:
        """
        Ask the application for the size limit and the sink of a request's body, and start to read the body.

        @return: the request if its body is complete already, otherwise None.
        @raise BodyRefused: the body is too large, or the application has refused it.
        """
        if block.flags & _EXPECT_OTHER:
            # The Expect header asks for something other than 100-continue.
            raise RequestUnreadable(417)
        length = block.length
        if length == 0:  # the request has an Expect header, but no body
            return request
        if length == CHUNKED and request.version == HTTP_1_0:
            raise RequestUnreadable(400, "a chunked body in HTTP/1.0")
        try:
            limit, request.sink = self._rules.take_body(request)
            if length > limit:
                raise BodyTooLarge(length, limit)
            # The memory for all unfinished requests must have room for one body of the allowed size.
            if limit > self._rules.held_max and request.sink is None:
                self._rules.held_max = limit
        except Exception as error:  # any error: the application responds to it
            # abandon() must release the sink, and finds it through this attribute.
            self._request = request
            self.abandon()
            raise BodyRefused(request, error) from error
        data, at = self._data, self._at
        # Most bodies have arrived whole with their head, and need no BodyReader. A chunked one has a negative `length`.
        if 0 < length <= len(data) - at and request.sink is None:
            request.body = bytes(data[at : at + length])
            self._skip(at + length)
            return request
        self._request = request
        self._body = BodyReader(length, limit, request.sink)
        if self.empty:
            # No byte of the body has arrived yet, so the client may be waiting for "100 Continue".
            self.empty = False
            self._at = 0
            self.expecting = bool(block.flags & _EXPECT_CONTINUE) and request.version == HTTP_1_1
        return self._continue_body(request)

    def _skip(self, at: int) -> None:
        """Drop the buffer's bytes before offset C{at}, because they have been parsed."""
        data = self._data
        if at == len(data):
            self._data = b""
            self._at = 0
            self.empty = self._request is None
        elif isinstance(data, bytearray):
            del data[:at]
            self._at = 0
        else:
            self._at = at

    def _continue_body(self, request: Request) -> Request | None:
        """
        Pass the buffered bytes to the reader of the current body. Return the request if its body is now complete, and
        None if more bytes are needed or the body's sink is busy.
        """
        body = self._body
        if self.waiting is not None or body is None:
            return None
        data = self._data
        try:
            # `at` is the offset after the bytes that were read, and `waiting` the Deferred of a busy sink, or None.
            at, done, self.waiting = body.take(data, self._at)
        except RequestUnreadable:
            self.abandon()
            raise
        except Exception as error:  # any error, such as TooLarge or one of the sink: the application responds to it
            self.abandon()
            raise BodyRefused(request, error) from error
        self._skip(at)
        if not done:
            if request.sink is None:
                # `taken` is the size of the body so far. 1 is added because a count of 0 means "not counted".
                self._count(body.taken + 1)
            return None
        self._release()
        self._request = self._body = None
        self.expecting = False
        # Any bytes that are left belong to later requests.
        self.empty = not self._data
        if self._data:
            self._data = bytes(self._data)
        if request.sink is None:
            request.body = body.whole()
        return request
