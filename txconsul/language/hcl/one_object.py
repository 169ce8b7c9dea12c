"""Refuses a text in which several objects were joined. HCL would merge their lists, and keep only the last name."""

from __future__ import annotations

from txconsul.language.go.quote import quote
from txconsul.language.hcl.scanner import HCLError, Token
from txconsul.language.hcl.tree import read, text_of


def require_one_object(text: str) -> None:
    """
    Check that the top-level C{Kind} and C{Name} of HCL or JSON have one value each. They may be repeated.

    @raise HCLError: one of them has two different values.
    """
    first: dict[str, str] = {}
    for item in read(text, len(text)):
        key = item.keys[0] if item.keys else ""
        if key.lower() in ("kind", "name") and isinstance(item.value, Token):
            value = text_of(item.value) or ""
            if first.setdefault(key.lower(), value) != value:
                line = f"line {item.line}: " if item.line else ""
                raise HCLError(
                    f"{line}{key} is both {quote(first[key.lower()])} and {quote(value)}."
                    " Put each entry into a file of its own"
                )
