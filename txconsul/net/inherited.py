"""
Listening sockets that this process inherits, for C{systemd:} endpoint strings.

The parent keeps its socket for the next process. So a port listens on a duplicate, and only closes that: it neither
shuts the socket down, nor changes or removes its file. Twisted's own endpoint does the latter with a Unix socket, and
can listen only once.

Source: sd_listen_fds(3).
"""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache

from twisted.internet.error import CannotListenError

from txconsul.net.listeners import set_keepalive_times
from txconsul.system.processes import initial_environment
from txconsul.system.sockets import may_be_listening

FIRST_DESCRIPTOR = 3
#: The name of a descriptor without one.
_UNNAMED = "unknown"


@cache
def inherited_names() -> Sequence[str]:
    """Return the names of the descriptors that systemd has passed to this process, in their order."""
    # Twisted removes the variables from the environment when its endpoints are imported. The system still has them.
    variables = os.environb if b"LISTEN_FDS" in os.environb else initial_environment()
    count = variables.get(b"LISTEN_FDS", b"")
    if variables.get(b"LISTEN_PID") != b"%d" % os.getpid() or not count.isdigit():
        return []
    names = os.fsdecode(variables.get(b"LISTEN_FDNAMES", b"")).split(":")
    if names == [""] or len(names) != int(count):
        names = [_UNNAMED] * int(count)
    for index in range(len(names)):
        with suppress(OSError):  # reported if it is used
            os.set_inheritable(FIRST_DESCRIPTOR + index, False)
    return names


def inherited_listener(arguments: Mapping[str, str]) -> socket.socket:
    """
    Duplicate an inherited socket. The caller closes the duplicate.

    @param arguments: of the endpoint string: C{domain}, and C{index} or C{name}.
    @raise CannotListenError: there is no such socket; its C{socketError} has the reason.
    """
    try:
        listener = _duplicate(_find_descriptor(arguments, inherited_names()), arguments.get("domain", ""))
    except (OSError, ValueError) as error:
        raise CannotListenError("systemd", arguments.get("name") or arguments.get("index"), error) from error
    listener.setblocking(False)
    if listener.family != socket.AF_UNIX:
        set_keepalive_times(listener)
    return listener


def _find_descriptor(arguments: Mapping[str, str], names: Sequence[str]) -> int:
    if not names:
        raise ValueError("this process has inherited no sockets: LISTEN_FDS is not set, or LISTEN_PID is not its ID")
    if "name" in arguments:
        indexes = [index for index, name in enumerate(names) if name == arguments["name"]]
    else:
        indexes = [index for index in range(len(names)) if str(index) == arguments.get("index")]
    if len(indexes) != 1:
        problem = "several sockets have this name, so use index=" if indexes else "there is no such socket"
        inherited = ", ".join(f"index={index} name={name}" for index, name in enumerate(names))
        raise ValueError(f"{problem}; inherited: {inherited}")
    return FIRST_DESCRIPTOR + indexes[0]


def _duplicate(descriptor: int, domain: str) -> socket.socket:
    try:
        original = socket.socket(fileno=descriptor)
    except OSError as error:
        raise ValueError(f"descriptor {descriptor} is not a socket: {error.strerror}") from error
    try:
        if original.type != socket.SOCK_STREAM or not may_be_listening(original):
            raise ValueError(f"descriptor {descriptor} is not a listening socket; use ListenStream= and Accept=no")
        actual = original.family.name.removeprefix("AF_")
        if actual != domain:
            raise ValueError(f"descriptor {descriptor} has domain={actual}")
        return original.dup()
    finally:
        original.detach()
