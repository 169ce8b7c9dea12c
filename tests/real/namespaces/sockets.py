"""Sockets of this process inside a network namespace, so that clients and servers there need no processes."""

import ctypes
import os
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from tests.real.namespaces.network import Namespace
from tests.waiting import DEADLINE_SECONDS

_CLONE_NEWNET = 0x40000000


def open_in[T](namespace: Namespace, make: Callable[[], T], uid: int = 0) -> T:
    """
    Call a function that opens a socket or a device. That stays in the namespace of the thread that opened it.

    @param uid: the user that firewall rules see as its owner.
    """

    def enter_and_make() -> T:
        libc = ctypes.CDLL(None, use_errno=True)
        with open(namespace.path, "rb") as file:
            if libc.setns(file.fileno(), _CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        libc.setfsuid(uid)  # like setns, only for this thread
        return make()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(enter_and_make).result()


def socket_in(namespace: Namespace, kind: int = socket.SOCK_STREAM, uid: int = 0, host: str = "") -> socket.socket:
    """A new socket for the family of a host, by default IPv4. See L{open_in}."""
    made = open_in(namespace, lambda: socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind), uid)
    made.settimeout(DEADLINE_SECONDS)
    return made


def bound_in(namespace: Namespace, address: str, port: int, kind: int = socket.SOCK_STREAM) -> socket.socket:
    """A listening socket, which is closed with the namespace's site."""
    listener = namespace.site.enter_context(socket_in(namespace, kind, host=address))
    listener.settimeout(None)
    listener.bind((address, port))
    if kind == socket.SOCK_STREAM:
        listener.listen()
    return listener
