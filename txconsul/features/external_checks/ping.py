"""
ICMP echo requests.

Source: RFC 792; RFC 4443, section 4; RFC 1071.
"""

from __future__ import annotations

import os
import socket
import struct

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorFDSet, IReadDescriptor
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import TxconsulError

#: By address family: the protocol, and the types of request and reply.
_ICMP = {socket.AF_INET: (socket.IPPROTO_ICMP, 8, 0), socket.AF_INET6: (socket.IPPROTO_ICMPV6, 128, 129)}


class CannotPing(TxconsulError):
    """This process cannot send pings. That says nothing about the other host."""


def ping(reactor: object, address: str) -> Deferred[None]:
    """
    Send one echo request to an IP address.

    @return: a Deferred that fires with the reply, or fails with C{OSError}. Cancel it to stop waiting.
    @raise CannotPing: there is no socket for that.
    """
    if not IReactorFDSet.providedBy(reactor):
        raise CannotPing("cannot ping: this agent's network has no real sockets")
    return _Echo(IReactorFDSet(reactor), address).replied


def _open_socket(family: socket.AddressFamily) -> socket.socket:
    try:
        return socket.socket(family, socket.SOCK_DGRAM, _ICMP[family][0])
    except OSError:
        try:
            return socket.socket(family, socket.SOCK_RAW, _ICMP[family][0])
        except OSError as error:
            advice = "on Linux, add the agent's group to net.ipv4.ping_group_range"
            raise CannotPing(f"cannot open a socket for pings ({error.strerror}): {advice}") from None


def _request(kind: int, payload: bytes) -> bytes:
    """
    An echo request with a payload of even length. The system replaces the checksum for IPv6.

    >>> _request(8, b"ab").hex()
    '0800969d000000006162'
    """
    total = (kind << 8) + sum(struct.unpack(f"!{len(payload) // 2}H", payload))
    return struct.pack("!BBHI", kind, 0, 0xFFFF - (total % 0xFFFF or 0xFFFF), 0) + payload


@implementer(IReadDescriptor)
class _Echo:
    """One request, on a socket of its own."""

    def __init__(self, reactor: IReactorFDSet, address: str) -> None:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        _, request_type, self._reply_type = _ICMP[family]
        self._reactor = reactor
        self._payload = os.urandom(16)
        self._socket = _open_socket(family)
        self._socket.setblocking(False)
        self.replied: Deferred[None] = Deferred().addBoth(self._close)
        reactor.addReader(self)
        try:
            self._socket.connect((address, 0))
            self._socket.send(_request(request_type, self._payload))
        except OSError as error:
            self.replied.errback(error)

    def _close(self, result: Failure | None) -> Failure | None:
        self._reactor.removeReader(self)
        self._socket.close()
        return result

    def fileno(self) -> int:
        return self._socket.fileno()

    def logPrefix(self) -> str:
        return "ping"

    def doRead(self) -> None:
        try:
            packet = self._socket.recv(1024)
        except BlockingIOError:
            return
        except OSError as error:
            self.connectionLost(Failure(error))
            return
        message = packet[-8 - len(self._payload) :]  # some sockets also deliver the IP header
        if message[8:] == self._payload and message[0] == self._reply_type:
            self.replied.callback(None)

    def connectionLost(self, reason: Failure) -> None:
        if not self.replied.called:
            self.replied.errback(reason)
