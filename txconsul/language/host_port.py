"""Addresses as users write them. This module imports nothing, so that commands which only need it start quickly."""

from __future__ import annotations

PORT_MAX = 65535


def split_address(address: str, default_port: int | None = None) -> tuple[str, int]:
    """
    Host and port of C{host:port}.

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
    if not (port.isascii() and port.isdigit()) or int(port) > PORT_MAX:
        raise ValueError(f"address {address}: invalid port")
    return host, int(port)


def join_address(host: object, port: object) -> str:
    """
    Format a host and a port as C{host:port}.

    >>> join_address("fd00::1", 8301), join_address("web", 80)
    ('[fd00::1]:8301', 'web:80')
    """
    return f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}"
