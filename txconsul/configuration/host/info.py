"""Facts about the host that the configuration depends on. Tests pass their own."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from txconsul.configuration.host.network_interfaces import Interface, read_interfaces
from txconsul.system.processes import best_file_limit


def _read_file(path: str) -> bytes | None:
    try:
        with open(path, "rb") as file:
            return file.read()
    except FileNotFoundError, NotADirectoryError, ValueError:
        return None
    except OSError:  # it may exist; the agent reports the error when it opens its data directory
        return b"" if os.path.lexists(path) else None


@dataclass(frozen=True)
class HostInfo:
    """
    @ivar hostname: the default of C{node_name}; raises OSError.
    @ivar interfaces: for address templates and for the address to advertise.
    @ivar descriptors: limit of open files; negative: no limit.
    @ivar read_file: reads a file of the data directory; None if it does not exist.
    """

    hostname: Callable[[], str] = socket.gethostname
    interfaces: Callable[[], Sequence[Interface]] = read_interfaces
    descriptors: Callable[[], int] = best_file_limit
    environment: Mapping[str, str] = field(default_factory=lambda: os.environ)
    read_file: Callable[[str], bytes | None] = _read_file
