"""
Messages of Go's standard library, which scripts look for in Consul's output.

Strings from arguments may contain bytes that are not UTF-8. Python keeps them as surrogates, and the output has the
same bytes.
"""

from __future__ import annotations

lazy from txconsul.language.go.quote import quote


def to_bytes(text: str) -> bytes:
    """Encode a string. Surrogates that stand for no byte become U+FFFD, as in Go."""
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace").encode()


def go_quoted(text: str) -> str:
    """A string in quotes, like Go's C{%q}."""
    return quote(text)
