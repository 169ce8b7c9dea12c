"""
Texts of Go's standard library, which scripts look for in Consul's output.

Texts from arguments may contain bytes that are not UTF-8. Python keeps them as surrogates, and the output has the same
bytes.
"""

from __future__ import annotations

import os


def to_bytes(text: str) -> bytes:
    """Encode a text. Surrogates that stand for no byte become U+FFFD, as in Go."""
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace").encode()


def system_error(error: OSError) -> str:
    """
    Go's text for an error number.

    >>> system_error(FileNotFoundError(2, "whatever"))
    'no such file or directory'
    """
    if error.errno is None:
        return str(error)
    words = os.strerror(error.errno)
    return words[:1].lower() + words[1:] if words[1:2].islower() else words


def file_error(error: OSError, name: str, operation: str = "open") -> str:
    """
    The text of Go's PathError.

    >>> file_error(FileNotFoundError(2, "whatever"), "a.txt")
    'open a.txt: no such file or directory'
    """
    if isinstance(error, IsADirectoryError) and operation == "open":
        operation = "read"  # Go opens a folder and fails to read it
    return f"{operation} {name}: {system_error(error)}"


def go_quoted(text: str) -> str:
    """A text in quotes, like Go's C{%q}."""
    from txconsul.language.go.quote import quote

    return quote(text)
