"""
The I{closing mark}: a number that rises whenever old roots are dropped. Proxies then close their connections.

It is at the end of the active root's name, because Consul's servers and agents store that field and pass it on.
"""

from __future__ import annotations

import re

_SEPARATOR = "; connections closed at "
_MARK = re.compile(rf"{_SEPARATOR}([0-9]{{1,20}})\Z")


def closing_mark(name: str) -> int:
    """
    Return the mark in the name of a root, or 0.

    >>> closing_mark(with_closing_mark("Consul CA Primary Cert", 7))
    7
    """
    match = _MARK.search(name)
    return int(match[1]) if match else 0


def with_closing_mark(name: str, mark: int) -> str:
    """Return the name of a root with this mark in place of its present one; without any for 0."""
    return _MARK.sub("", name) + (f"{_SEPARATOR}{mark}" if mark else "")
