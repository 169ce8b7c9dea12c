"""
Writes the head of an HTTP/1.1 request, without I/O.

Source: RFC 9112, sections 2.1 and 3.
"""

from __future__ import annotations

from collections.abc import Sequence


def encode_head(method: str, target: str, header_lines: Sequence[str], encoding: str = "utf-8") -> bytes:
    """
    Encode a request line, header lines such as C{Host: web}, and the empty line after them.

    @raise ValueError: a part has CR or LF, which could add a header, or a character that the encoding lacks.
    """
    lines = [f"{method} {target} HTTP/1.1", *header_lines]
    unbroken = "".join(lines)
    if "\r" in unbroken or "\n" in unbroken:
        raise ValueError("net/http: a header or the URL has a line break")  # not the line, which may have a token
    return "\r\n".join(lines).encode(encoding, "surrogateescape") + b"\r\n\r\n"


def one_line(text: str) -> str:
    """Remove the line breaks of a text, such as the one at the end of a token from a file."""
    return text.replace("\r", "").replace("\n", "")
