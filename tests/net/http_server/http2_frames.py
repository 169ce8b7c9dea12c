"""Frames of HTTP/2, also those that no library would send."""

import struct

from txconsul.net.http2.header_compression import encode_headers

DATA, HEADERS, PRIORITY, RESET, SETTINGS, PUSH, PING, GOAWAY, WINDOW, CONTINUATION = range(10)
END, WHOLE_HEAD, PADDED, HAS_PRIORITY = 1, 4, 8, 32
FIELDS = [(":method", "POST"), (":scheme", "https"), (":path", "/wait"), (":authority", "a")]


def frame(kind: int, flags: int, number: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + number.to_bytes(4) + payload


def number(value):
    return value.to_bytes(4)


def head(stream=1, flags=0, fields=FIELDS):
    return frame(HEADERS, WHOLE_HEAD | flags, stream, encode_headers(fields))


def setting(name, value):
    return frame(SETTINGS, 0, 0, struct.pack(">HI", name, value))
