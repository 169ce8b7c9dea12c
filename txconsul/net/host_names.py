"""
From a host name to a connection: its addresses are tried, of both families, staggered (RFC 8305).

Twisted's C{HostnameEndpoint} does that only with Twisted's own resolver and transports.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import zip_longest
from typing import NamedTuple

from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.error import TimeoutError
from twisted.internet.interfaces import IAddress, IDelayedCall, IProtocol, IProtocolFactory, IReactorTime
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.language.endpoint_strings import escape_argument, parse_description
from txconsul.net.dial_errors import TIMED_OUT, LookupCancelled, LookupFailed
from txconsul.net.factory_wrapper import FactoryWrapper

#: Twisted's default timeout of a connection attempt.
CONNECT_SECONDS = 30
#: Parsed endpoint strings that are kept, since health checks connect to the same ones again and again.
DESTINATIONS_MAX = 4096
#: Seconds after which the next address is tried too.
STAGGER_SECONDS = 0.25
#: Further addresses of a name are not tried: each attempt holds a socket.
ADDRESSES_MAX = 16


class TCPTarget(NamedTuple):
    """
    An endpoint string for TCP.

    @ivar source: the local address; empty for the system's choice.
    @ivar is_name: the host is no IP address.
    """

    host: str
    port: int
    timeout: int
    source: str
    is_name: bool

    def description(self, address: str) -> str:
        """Return the endpoint string for one address of the host."""
        source = f":bindAddress={escape_argument(self.source)}" if self.source else ""
        return f"tcp:host={escape_argument(address)}:port={self.port}:timeout={self.timeout}{source}"


@lru_cache(DESTINATIONS_MAX)
def parse_tcp(description: str) -> TCPTarget | None:
    """Parse a client's endpoint string for TCP. Return None for other kinds, and for invalid ones."""
    kind, positional, named = parse_description(description)
    arguments = dict(zip([key for key in ("host", "port") if key not in named], positional, strict=False)) | named
    host, port, source = arguments.pop("host", ""), arguments.pop("port", ""), arguments.pop("bindAddress", "")
    timeout = arguments.pop("timeout", str(CONNECT_SECONDS))
    if kind != "tcp" or arguments or not (host and port.isdecimal() and timeout.isdecimal()) or int(port) > 0xFFFF:
        return None
    return TCPTarget(host, int(port), int(timeout), source, not (isIPAddress(host) or isIPv6Address(host)))


def datagram_address(addresses: Sequence[str]) -> str:
    """Choose the address for datagrams, which cannot try several: the first of IPv4, if there is one."""
    return next((address for address in addresses if ":" not in address), addresses[0])


def _in_order(addresses: Sequence[str], source: str) -> list[str]:
    """Let the families take turns, IPv4 first. A source address allows only its own."""
    four, six = [one for one in addresses if ":" not in one], [one for one in addresses if ":" in one]
    if source:
        return six if ":" in source else four
    return [one for pair in zip_longest(four, six) for one in pair if one]


@implementer(IProtocolFactory)
class _AttemptFactory(FactoryWrapper):
    """Makes a protocol only for the attempt that is connected first."""

    def __init__(self, factory: IProtocolFactory, address: str, connected: list[str]) -> None:
        super().__init__(factory)
        self._address = address
        self._connected = connected

    def buildProtocol(self, addr: IAddress) -> IProtocol | None:
        self._connected.append(self._address)
        return self._factory.buildProtocol(addr) if len(self._connected) == 1 else None


class NameConnector:
    """
    Connects to one of a name's addresses.

    @ivar connected: fires with the protocol, or fails with the error of the lookup or the first one of an address. It
        can be cancelled.
    """

    def __init__(
        self,
        target: TCPTarget,
        factory: IProtocolFactory,
        lookup: Deferred[list[str]],
        connect: Callable[[str, IProtocolFactory], Deferred[IProtocol]],
        clock: IReactorTime,
    ) -> None:
        """@param connect: gets endpoint strings with the addresses of the lookup."""
        self.connected: Deferred[IProtocol] = Deferred(self._on_cancelled)
        self._target = target
        self._factory = factory
        self._connect = connect
        self._clock = clock
        self._lookup: Deferred[list[str]] | None = lookup
        self._untried: list[str] = []
        self._attempts: dict[str, Deferred[IProtocol]] = {}
        self._reached: list[str] = []
        self._error: Failure | None = None
        self._is_over = False
        self._next: IDelayedCall | None = None
        self._timeout = clock.callLater(target.timeout, self._on_timeout)
        lookup.addCallbacks(self._on_addresses, self._finish)

    def _on_addresses(self, addresses: list[str]) -> None:
        self._lookup, self._untried = None, _in_order(addresses, self._target.source)[:ADDRESSES_MAX]
        if not self._untried:
            self._finish(Failure(LookupFailed(self._target.host, f"no address that {self._target.source} can reach")))
        elif not self._is_over:
            self._try_next()

    def _try_next(self) -> None:
        if self._next is not None and self._next.active():
            self._next.cancel()
        address = self._untried.pop(0)
        self._next = self._clock.callLater(STAGGER_SECONDS, self._try_next) if self._untried else None
        factory = _AttemptFactory(self._factory, address, self._reached)
        attempt = self._attempts[address] = maybeDeferred(self._connect, self._target.description(address), factory)
        attempt.addBoth(self._on_result, address)

    def _on_result(self, result: IProtocol | Failure, address: str) -> None:
        if self._attempts.pop(address, None) is None:  # it was cancelled here
            return
        if not isinstance(result, Failure) or self._reached[:1] == [address]:
            self._finish(result)
            return
        self._error = self._error or result
        if self._untried:
            self._try_next()
        elif not self._attempts:
            self._finish(self._error)

    def _on_timeout(self) -> None:
        self._finish(Failure(TimeoutError() if self._lookup is None else LookupFailed(self._target.host, TIMED_OUT)))

    def _on_cancelled(self, _: object) -> None:
        if self._lookup is None:
            self._stop()
        else:
            self._finish(Failure(LookupCancelled(self._target.host)))

    def _finish(self, result: IProtocol | Failure) -> None:
        if not self._is_over:
            self._stop()
            self.connected.callback(result)  # type: ignore[arg-type]

    def _stop(self) -> None:
        """Cancel the timers, lookup and attempts. Break their reference cycles, since frozen cycles are never freed."""
        self._is_over = True
        for call in (self._timeout, self._next):
            if call is not None and call.active():
                call.cancel()
        del self._timeout
        lookup, attempts = self._lookup, self._attempts
        self._lookup = self._next = self._error = None
        self._attempts = {}
        for pending in (lookup, *attempts.values()):
            if pending is not None:
                pending.cancel()
