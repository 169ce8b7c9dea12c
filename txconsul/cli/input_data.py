"""
Data that a command is given: as the argument itself, as C{@FILE}, or C{-} for standard input.

Values of keys are bytes. Rules, entries, JSON and tokens are text, which
L{txconsul.language.text_file_decoding} decodes.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from io import BytesIO
from typing import BinaryIO

from txconsul.cli.command_call import Failed, failing
from txconsul.cli.go_error_messages import to_bytes
from txconsul.language.text_file_decoding import BadText, decode_text
from txconsul.net.os_errors import file_error, system_error
from txconsul.system.files import TEXT_BYTES_MAX, read_whole
lazy from txconsul.language.jsontext import BadJSONText, parse_json

#: Bytes to read at once.
_PIECE_BYTES = 1 << 16


def open_source(argument: str, stdin: BinaryIO) -> AbstractContextManager[BinaryIO]:
    """
    Open the source that an argument names. At the end of the block, it is closed unless it is standard input.

    @raise Failed: the file cannot be opened.
    """
    if argument == "-":
        return nullcontext(stdin)
    if not argument.startswith("@"):
        return BytesIO(to_bytes(argument))
    name = argument[1:]
    try:
        return open(os.fsencode(name), "rb")
    except (OSError, ValueError) as error:
        raise _read_error(argument, error) from None


def source_pieces(argument: str, file: BinaryIO) -> Iterator[bytes]:
    """
    Read an open source piece by piece.

    @param argument: for the error message.
    @raise Failed: it cannot be read.
    """
    try:
        while piece := file.read(_PIECE_BYTES):
            yield piece
    except OSError as error:
        raise _read_error(argument, error) from None


def load_source(argument: str, stdin: BinaryIO, bytes_max: int = TEXT_BYTES_MAX) -> bytes:
    """
    Read the bytes that an argument stands for: itself, C{@FILE}, or C{-} for standard input.

    @raise Failed: the file or standard input cannot be read, or has more than C{bytes_max} bytes.
    """
    with open_source(argument, stdin) as file:
        try:
            return read_whole(file, bytes_max)
        except OSError as error:
            raise _read_error(argument, error) from None


def source_name(argument: str) -> str:
    """The name of a source for messages."""
    return "standard input" if argument == "-" else argument[1:] if argument.startswith("@") else "the argument"


def _read_error(argument: str, error: OSError | ValueError) -> Failed:
    if argument == "-" and isinstance(error, OSError):
        return Failed(f"Failed to read stdin: {system_error(error)}")
    name = argument[1:]
    # ValueError: a NUL in the name
    reason = file_error(error, name) if isinstance(error, OSError) else f"open {name}: invalid argument"
    return Failed(f"Failed to read file: {reason}")


def load_text(argument: str, stdin: BinaryIO) -> str:
    """
    Read the text that an argument stands for: itself, C{@FILE}, or C{-} for standard input.

    @raise Failed: the file or standard input cannot be read, or is not text.
    """
    return text_from(load_source(argument, stdin), source_name(argument))


def read_text(name: str) -> str:
    """
    The text of a file.

    @raise OSError: it cannot be read, or is too large.
    @raise Failed: it is not text.
    """
    with open(os.fsencode(name), "rb") as file:
        return text_from(read_whole(file), name)


def text_from(data: bytes, name: str) -> str:
    """
    Decode the bytes of a text file.

    @param name: the name of the source, for the error message.
    @raise Failed: it is not text.
    """
    with failing("", BadText):
        return decode_text(data, name)


def decode_json(text: str, warn: Callable[[str], object] | None = None) -> object:
    """
    The value of a JSON text.

    @param warn: called with a warning for each name that stands twice in an object.
    @raise Failed: it is not JSON; the message names the place.
    """
    with failing("", BadJSONText):
        return parse_json(text, warn)
