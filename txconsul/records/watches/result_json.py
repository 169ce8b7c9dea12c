"""Encodes JSON like Go, for handlers that compare or parse the text."""

from __future__ import annotations

import json

#: Go escapes characters with a meaning in HTML or JavaScript.
_ESCAPED = {ord("<"): "\\u003c", ord(">"): "\\u003e", ord("&"): "\\u0026", 0x2028: "\\u2028", 0x2029: "\\u2029"}


def render(data: object, *, indent: int | None = None) -> bytes:
    """
    Encode a value as JSON, without a newline at the end.

    @param indent: spaces per level; None for a single line.
    """
    separators = (",", ": ") if indent is not None else (",", ":")
    text = json.dumps(data, ensure_ascii=False, indent=indent, separators=separators)
    return text.translate(_ESCAPED).encode("utf-8", "replace")
