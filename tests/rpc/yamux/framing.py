"""Encode and decode the frames of yamux."""

import struct

DATA, WINDOW, PING, AWAY = range(4)


def frame(kind: int, flags: int = 0, id: int = 0, length: int = 0, payload: bytes = b"", version: int = 0) -> bytes:
    """Return one frame."""
    return struct.pack(">BBHII", version, kind, flags, id, length) + payload


def data(id: int, payload: bytes, flags: int = 0) -> bytes:
    """Return a data frame."""
    return frame(DATA, flags, id, len(payload), payload)


def frames(sent: bytes) -> list[tuple[int, int, int, int, bytes]]:
    """Decode the sent frames: (kind, flags, id, length, payload)."""
    found = []
    while sent:
        _, kind, flags, id, length = struct.unpack_from(">BBHII", sent)
        size = length if kind == DATA else 0
        found.append((kind, flags, id, length, sent[12 : 12 + size]))
        sent = sent[12 + size :]
    return found
