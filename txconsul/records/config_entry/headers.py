"""
HTTP headers, paths and methods in config entries: what to match, and what proxies change.

Source: Consul's documentation of service routers, splitters and intentions; Consul's type HTTPHeaderModifiers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import OMIT_JSON, Record

_METHODS = frozenset(["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"])


class HTTPHeaderModifiers(Record, frozen=True):
    """Headers that a proxy adds, sets or removes."""

    add: Annotated[dict[str, str] | None, OMIT_JSON] = None
    remove: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    set: Annotated[dict[str, str] | None, OMIT_JSON] = None


def check_paths(where: str, exact: str, prefix: str, regex: str) -> int:
    """
    Return how many kinds of path match are given: 0 or 1.

    @param where: their location for errors: C{Route[0]}.
    @raise InvalidRequest: there are more, or a path is invalid.
    """
    joint = "." if where.endswith("HTTP") else " "
    for name, path in (("PathExact", exact), ("PathPrefix", prefix)):
        if path and not path.startswith("/"):
            raise InvalidRequest(f"{where}{joint}{name} doesn't start with '/': {quote(path)}")
    match_count = sum(map(bool, (exact, prefix, regex)))
    if match_count > 1:
        raise InvalidRequest(f"{where} should only contain at most one of PathExact, PathPrefix, or PathRegex")
    return match_count


def check_methods(where: str, methods: Sequence[str] | None) -> None:
    """Raise L{InvalidRequest} if an HTTP method is invalid or occurs twice."""
    seen = set()
    for method in methods or ():
        if method not in _METHODS:
            raise InvalidRequest(f"{where}Methods contains an invalid method {quote(method)}")
        if method in seen:
            raise InvalidRequest(f"{where}Methods contains {quote(method)} more than once")
        seen.add(method)
