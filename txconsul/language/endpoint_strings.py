"""Twisted's endpoint strings, which describe where an C{INetwork} listens or connects."""

from __future__ import annotations

import re

__all__ = ["escape_argument", "parse_datagrams", "parse_description"]


def parse_description(description: str) -> tuple[str, list[str], dict[str, str]]:
    r"""
    Parse an endpoint string into kind, positional and named arguments. C{\:} and C{\=} are escapes.

    >>> parse_description(r"tcp:8500:interface=\:\:1")
    ('tcp', ['8500'], {'interface': '::1'})
    """
    positional: list[str] = []
    named: dict[str, str] = {}
    kind, *rest = re.findall(r"(?:^|:)((?:[^:\\]|\\.)*)", description)
    for part in rest:
        match = re.fullmatch(r"([a-zA-Z]+)=(.*)", part, re.DOTALL)
        if match:
            named[match[1]] = re.sub(r"\\(.)", r"\1", match[2])
        else:
            positional.append(re.sub(r"\\(.)", r"\1", part))
    return kind, positional, named


def parse_datagrams(description: str) -> tuple[int, str]:
    """
    Port and interface of an endpoint string C{udp:PORT:interface=ADDRESS}.

    @raise ValueError: it is of another kind, or has no port.
    """
    kind, positional, named = parse_description(description)
    port = named.get("port") or (positional[0] if positional else "")
    if kind != "udp" or not port.isdigit():
        raise ValueError(f"not a UDP endpoint string: {description}")
    return int(port), named.get("interface", "")


def escape_argument(text: str) -> str:
    """Escape a value, such as an IPv6 address, for an endpoint string."""
    return text.replace("\\", "\\\\").replace(":", "\\:").replace("=", "\\=")
