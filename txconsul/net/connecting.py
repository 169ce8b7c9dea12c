"""Outgoing TCP connections of the default network. Each becomes a L{Stream}."""

from __future__ import annotations

import errno
import os
import socket
import struct
from typing import NamedTuple

from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectBindError, ConnectingCancelledError, NoProtocol, TimeoutError, getConnectError
from twisted.internet.interfaces import IDelayedCall, IProtocol, IProtocolFactory, IWriteDescriptor
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.host_names import parse_tcp
from txconsul.net.poller import Poller
from txconsul.net.stream import Stream, address_of
from txconsul.system.reactor_types import IReactor


class ConnectTarget(NamedTuple):
    """@ivar source: the local address; empty for the system's choice."""

    family: socket.AddressFamily
    address: tuple[str, int]
    timeout: int
    source: str


def parse_destination(description: str) -> ConnectTarget | None:
    """
    Parse an endpoint string for TCP to an IP address; None for all others, and for invalid ones.

    >>> parse_destination("tcp:10.0.0.1:8300").address, parse_destination("tcp:example.org:80")
    (('10.0.0.1', 8300), None)
    """
    if (target := parse_tcp(description)) is None:
        return None
    host, port, timeout, source, _ = target
    is_address = isIPv6Address if ":" in host else isIPAddress
    if not all(is_address(address) and "%" not in address for address in (host, source or host)):
        return None
    return ConnectTarget(socket.AF_INET6 if ":" in host else socket.AF_INET, (host, port), timeout, source)


@implementer(IWriteDescriptor)
class ConnectionAttempt:
    """
    Connects a socket. It starts and stops the factory, and has the errors of Twisted's endpoints.

    @ivar connected: fires with the protocol, never within L{start}. It can be cancelled.
    """

    def __init__(
        self, destination: ConnectTarget, factory: IProtocolFactory, reactor: IReactor, poller: Poller
    ) -> None:
        self.connected: Deferred[IProtocol] = Deferred(self._on_cancelled)
        self._destination = destination
        self._factory = factory
        self._reactor = reactor
        self._poller = poller
        self._socket: socket.socket | None = None
        self._call: IDelayedCall | None = None
        self._is_watched = False

    def start(self) -> None:
        """Start to connect."""
        self._factory.doStart()
        try:
            is_connected = self._connect()
            if not is_connected:
                self._reactor.addWriter(self)
        except (OSError, ConnectBindError) as error:
            reason = getConnectError(error) if isinstance(error, OSError) else error.with_traceback(None)
            self._call = self._reactor.callLater(0, self._fail, reason)
            return
        if is_connected:
            self._call = self._reactor.callLater(0, self._succeed)
        else:
            self._is_watched = True
            self._call = self._reactor.callLater(self._destination.timeout, self._fail, TimeoutError())

    def _connect(self) -> bool:
        """Open a socket, start to connect, and return whether it is connected already, as is usual on one machine."""
        family, address, _, source = self._destination
        self._socket = new_socket = socket.socket(family)
        new_socket.setblocking(False)
        new_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if source:
            try:
                new_socket.bind((source, 0))
            except OSError as error:
                raise ConnectBindError(error.errno, error.strerror) from None
        is_connected = self._is_connected() or self._is_connected()
        if not is_connected or new_socket.getsockname()[:2] != address:
            return is_connected
        # The system has chosen the closed port as the source, and connected the socket to itself.
        with new_socket:  # the next one gets another port, and a reset frees this one at once
            new_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            return self._connect()

    def _is_connected(self) -> bool:
        """Start to connect, or on later calls check the state. @raise OSError: the connection attempt has failed."""
        assert self._socket is not None
        error_number = self._socket.connect_ex(self._destination.address)
        if error_number in (0, errno.EISCONN):
            return True
        if error_number in (errno.EINPROGRESS, errno.EALREADY):
            return False
        raise self._socket_error() or OSError(error_number, os.strerror(error_number))

    # ---- the reactor's side ----

    def fileno(self) -> int:
        """The socket's number, or -1."""
        return -1 if self._socket is None else self._socket.fileno()

    def logPrefix(self) -> str:
        return type(self._factory).__name__

    def doWrite(self) -> None:
        """Finish the attempt, unless the event was for an earlier socket with the same file descriptor."""
        try:
            is_connected = self._is_connected()
        except OSError as error:
            self._fail(getConnectError(error))
        else:
            if is_connected:
                self._succeed()

    doRead = doWrite

    def connectionLost(self, reason: Failure) -> None:
        """The attempt has failed, or the reactor stops."""
        if self._socket is not None:
            self._fail(getConnectError(self._socket_error() or reason.value))

    def _socket_error(self) -> OSError | None:
        assert self._socket is not None
        number = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return OSError(number, os.strerror(number)) if number else None

    # ---- the end ----

    def _succeed(self) -> None:
        family, address, _, _ = self._destination
        try:
            protocol = self._factory.buildProtocol(address_of(family, address))
            if protocol is None:
                raise NoProtocol("the factory made no protocol")
        except Exception:
            self._fail(Failure())
            return
        connected_socket = self._stop_waiting()
        if connected_socket is not None:  # the factory may have cancelled the attempt
            Stream(connected_socket, address, self._reactor, self._poller).start(protocol, self._factory.doStop)
        if not self.connected.called:
            self.connected.callback(protocol)

    def _fail(self, why: Exception | Failure) -> None:
        if (unconnected := self._stop_waiting()) is not None:
            unconnected.close()
        self._factory.doStop()
        self.connected.errback(why)

    def _on_cancelled(self, connected: Deferred[IProtocol]) -> None:
        if self._call is not None:
            self._fail(ConnectingCancelledError(address_of(self._destination.family, self._destination.address)))

    def _stop_waiting(self) -> socket.socket | None:
        """Cancel the timer, stop watching the socket, and return the socket, which this attempt no longer owns."""
        if self._call is not None and self._call.active():
            self._call.cancel()
        if self._is_watched:
            self._reactor.removeWriter(self)
        released_socket, self._socket, self._call = self._socket, None, None
        return released_socket
