"""
Decode text files from users: configuration, definitions, ACL rules, configuration entries, tokens.

Editors and shells save text in different encodings. A byte order mark is accepted, and so are UTF-16, which Windows
calls "Unicode", and lines that end with CR LF. Other encodings are refused, since the bytes do not show which one it
is.

Values (of keys, scripts, snapshots, private keys) are binary, and are never read with this module.
"""

from __future__ import annotations

import codecs
from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from txconsul.errors import TxconsulError

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # before UTF-16, whose mark is the start of this one
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
#: Characters before the first invalid byte that an error shows.
_CONTEXT_CHARACTERS = 20


class BadText(TxconsulError):
    """
    The bytes are not valid text.

    @ivar line: the line of the first invalid byte, from 1.
    """

    def __init__(self, message: str, line: int) -> None:
        super().__init__(message)
        self.line = line


def decode_text(data: bytes, name: str, warn: Callable[[str], object] | None = None) -> str:
    """
    Decode a file. The result has no byte order mark, and its lines end with LF.

    @param name: the file's name, for messages.
    @param warn: called with a message for bytes that are not valid UTF-8, which become U+FFFD. Without it, they are
        refused.
    @raise BadText: the message has file, line and cause.
    """
    mark, encoding = _encoding(data)
    body = data[len(mark) :]
    try:
        text = body.decode(encoding)
    except UnicodeDecodeError as error:
        message, line = _describe_error(name, error, encoding)
        if warn is None:
            raise BadText(f"{message}; save the file as UTF-8", line) from None
        warn(f"{message}; U+FFFD was read in its place. Save the file as UTF-8")
        text = body.decode(encoding, "replace")
    return text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text


def decode_pieces(pieces: Iterable[bytes], name: str) -> Iterator[str]:
    """
    Decode a string that arrives in pieces. Line ends are not changed.

    @raise BadText: see L{decode_text}.
    """
    later_pieces = iter(pieces)
    first_bytes = b""
    while len(first_bytes) < len(codecs.BOM_UTF32_LE) and (piece := next(later_pieces, b"")):
        first_bytes += piece
    mark, encoding = _encoding(first_bytes)
    decoder = codecs.getincrementaldecoder(encoding)()
    line = 1
    for data in chain((first_bytes[len(mark) :],), later_pieces, (b"",)):
        try:
            text = decoder.decode(data, final=not data)
        except UnicodeDecodeError as error:
            message, line = _describe_error(name, error, encoding, line)
            raise BadText(f"{message}; save the file as UTF-8", line) from None
        line += text.count("\n")
        yield text


def _describe_error(name: str, error: UnicodeDecodeError, encoding: str, line: int = 1) -> tuple[str, int]:
    """
    Return the message for invalid bytes, and their line.

    @param line: the line of the first byte.
    """
    before = error.object[: error.start].decode(encoding)
    line += before.count("\n")
    near = before[before.rfind("\n") + 1 :].strip()[-_CONTEXT_CHARACTERS:]
    place = f" after {near!r}" if near else ""
    kind = encoding[:6].upper().rstrip("-")
    return f"{name}: line {line}: byte 0x{error.object[error.start]:02x}{place} is not valid {kind}", line


def _encoding(data: bytes) -> tuple[bytes, str]:
    """Return the byte order mark, which may be missing, and the encoding."""
    for mark, encoding in _MARKS:
        if data.startswith(mark):
            return mark, encoding
    # UTF-16 without a mark: a string starts with an ASCII character, and contains no NUL
    first, second = data[:1], data[1:2]
    if first and second and (first == b"\0") != (second == b"\0"):
        return b"", "utf-16-le" if second == b"\0" else "utf-16-be"
    return b"", "utf-8"
