"""The paths that an application in the mesh serves to probes and metrics collectors, and the socket for them."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from txconsul.errors import TxconsulError
from txconsul.language.host_port import join_address

_RAW_PATH = re.compile(r"/([\w.~!$&'()*+,;=:@/-]|%[0-9A-Fa-f]{2})*", re.ASCII)


class CannotExpose(TxconsulError, ValueError):
    """The exposed port or one of its paths cannot be used."""


class Exposure(NamedTuple):
    """What the parent process gives to each worker."""

    listener: socket.socket
    paths: Sequence[str]


@contextmanager
def open_exposure(host: str, port: int, paths: Sequence[str], *, mesh_port: int) -> Iterator[Exposure | None]:
    """Listen at the exposed port during a block, unless it is 0. @raise CannotExpose: that is not possible."""
    if not port:
        if paths:
            raise CannotExpose("-expose and -check need -expose-port")
        yield None
        return
    if not 0 < port < 65536 or port == mesh_port:
        raise CannotExpose(f"-expose-port must be from 1 to 65535 and differ from --port, but it is {port}")
    for path in paths:
        if not _RAW_PATH.fullmatch(path):
            raise CannotExpose(f"-expose and -check take a URL's path without a query, such as /metrics, not {path!r}")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        listener = socket.create_server((host, port), family=family, dualstack_ipv6=host == "::")
    except (OSError, ValueError) as error:
        raise CannotExpose(f"-expose-port cannot listen at {join_address(host, port)}: {error}") from None
    with listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # its connections inherit this
        yield Exposure(listener, paths)
