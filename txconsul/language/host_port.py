"""Addresses as users write them. This module imports nothing, so that commands which only need it start quickly."""

from __future__ import annotations

PORT_MAX = 65535


def split_host_port(text: str) -> tuple[str, str]:
    """
    Split C{HOST:PORT} or C{[HOST]:PORT} like Go's net.SplitHostPort.

    @raise ValueError: it is neither; the message is Go's.
    """
    colon = text.rfind(":")
    problem, host = "", text[:colon]
    if colon < 0:
        problem = "missing port in address"
    elif text[0] == "[":
        end = text.find("]")
        host = text[1:end]
        if end < 0:
            problem = "missing ']' in address"
        elif end + 1 != colon:
            problem = "too many colons in address" if text[end + 1 : end + 2] == ":" else "missing port in address"
    elif ":" in host:
        problem = "too many colons in address"
    if not problem:
        for bracket in "[]":
            if bracket in host or bracket in text[colon:]:
                problem = f"unexpected '{bracket}' in address"
                break
    if problem:
        raise ValueError(f"address {text}: {problem}")
    return host, text[colon + 1 :]


def is_port(text: str) -> bool:
    """Whether a text is the number of a port."""
    return text.isascii() and text.isdigit() and int(text) <= PORT_MAX


def split_address(address: str, default_port: int | None = None) -> tuple[str, int]:
    """
    Host and port of C{host:port}. Unlike L{split_host_port}, it accepts any host, such as IPv6 without brackets.

    @raise ValueError: the port is missing or invalid.

    >>> split_address("[::1]:80"), split_address("web", 443)
    (('::1', 80), ('web', 443))
    """
    host, separator, port = address.rpartition(":")
    if not separator or port.endswith("]"):
        host, port = address, ""
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    if not port:
        if default_port is None:
            raise ValueError(f"address {address}: missing port in address")
        return host, default_port
    if not is_port(port):
        raise ValueError(f"address {address}: invalid port")
    return host, int(port)


def join_address(host: object, port: object) -> str:
    """
    Format a host and a port as C{host:port}.

    >>> join_address("fd00::1", 8301), join_address("web", 80)
    ('[fd00::1]:8301', 'web:80')
    """
    return f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}"
