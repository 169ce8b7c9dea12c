"""Limit the number of connections of a listening port, whatever its protocol is."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from math import inf
from operator import attrgetter

from twisted.internet.interfaces import (
    IAddress,
    IHalfCloseableProtocol,
    IProtocol,
    IProtocolFactory,
    IReactorTime,
    ITransport,
)
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.metrics.entrances import GAP_SECONDS, Entrance
from txconsul.net.factory_wrapper import FactoryWrapper
from txconsul.records.operator.entrances import LIMIT, NO_FILES
from txconsul.system.throttled_log import ThrottledLog

#: File descriptors that are not for accepted connections: the log, snapshots, listeners, and outgoing connections.
FILES_RESERVED = 128
#: Seconds between two warnings about one limit.
WARNING_SECONDS = 60.0
#: An address with more connections than this is a noisy client.
MODEST_CONNECTIONS = 20

_log = Logger()


def connections_allowed(files: int) -> int:
    """
    How many connections a process may accept on all ports together.

    @param files: its limit of open files.

    >>> connections_allowed(1024), connections_allowed(65536), connections_allowed(200)
    (896, 57344, 100)
    """
    return max(files - max(FILES_RESERVED, files // 8), files // 2)


class ConnectionLimit:
    """
    Counts connections from their acceptance to their end, and closes those that are too many.

    @param name: of the port, for the log.
    @param refusal: sent to a refused client.
    @param has_spare: whether a connection above the maximum may be accepted now.
    @param entrance: counts the connections that are not accepted.
    @ivar maximum: may be changed; open connections stay.
    @ivar count: the open connections.
    """

    def __init__(
        self,
        name: str,
        clock: IReactorTime,
        refusal: bytes = b"",
        *,
        has_spare: Callable[[], bool],
        entrance: Entrance | None = None,
    ) -> None:
        self._entrance = entrance
        self._arrived = 0
        self.maximum = 0
        self.count = 0
        self._name = name
        self._clock = clock
        self._refusal = refusal
        self._has_spare = has_spare
        self._warn_at = 0.0

    def apply_to(self, factory: IProtocolFactory, reserve: IProtocolFactory | None = None) -> LimitedFactory:
        """Wrap a protocol factory. With TLS, wrap the TLS factory, so that unfinished handshakes count."""
        return factory if isinstance(factory, LimitedFactory) else LimitedFactory(self, factory, reserve)

    def is_reached(self) -> bool:
        """Whether the next connection must be refused."""
        return self.count >= self.maximum and not self._has_spare()

    def add(self, change: int) -> None:
        """Count a connection that was opened (1) or closed (-1)."""
        self.count += change
        self._arrived += change > 0

    def count_failure(self, error: str) -> None:
        """Count a connection that could not be accepted for lack of file descriptors."""
        self._arrived += 1
        if self._entrance is not None:
            self._entrance.failed(NO_FILES, error, self._name, lambda: self._arrived)

    def refuse(self) -> Protocol | None:
        """Log that the limit is reached, and return a protocol that sends the refusal; None to close at once."""
        self.count_failure(f"{self.count} connections are open, and the limit of open files allows no more")
        now = self._clock.seconds()
        if now >= self._warn_at:
            self._warn_at = now + WARNING_SECONDS
            _log.warn(
                "Refusing connections for {name}: {count} are open. Raise the limit of open files to allow more",
                name=self._name,
                count=self.count,
            )
        return _Refusal(self._refusal) if self._refusal else None


@implementer(IProtocolFactory)
class LimitedFactory(FactoryWrapper):
    """
    A factory whose connections count for a limit.

    @param reserve: gets the connections above the limit, and must bound them itself.
    @ivar is_counted_below: whether the network below a transport counts them already.
    """

    def __init__(self, limit: ConnectionLimit, factory: IProtocolFactory, reserve: IProtocolFactory | None) -> None:
        super().__init__(factory)
        self.limit = limit
        self._reserve = reserve
        self.is_counted_below = False

    def buildProtocol(self, addr: IAddress) -> IProtocol | None:
        if self.is_counted_below:  # not None: Twisted's WrappingFactory would take it for a protocol
            return self._factory.buildProtocol(addr) or _Refusal(b"")
        if self.limit.is_reached():
            refusal = self.limit.refuse()
            return refusal if self._reserve is None else self._reserve.buildProtocol(addr)
        return _counted(self._factory.buildProtocol(addr), self.limit.add)


class ClientRefusals:
    """
    Counts the connections that a limit for each client address refuses.

    An address that holds many connections is a noisy client. Its refusals do not count while others are accepted.

    @param setting: the key of the limit.
    """

    def __init__(self, entrance: Entrance, setting: str, clock: IReactorTime) -> None:
        self._entrance = entrance
        self._setting = setting
        self._clock = clock
        self._arrived = 0
        #: The address that was refused last, and when another one was accepted after that.
        self._refused_host, self._other_at = "", -inf

    def accepted(self, host: str) -> None:
        """Count a connection that is accepted."""
        self._arrived += 1
        if self._refused_host and host != self._refused_host:
            self._other_at = self._clock.seconds()

    def refused(self, host: str, maximum: int) -> None:
        """Count a connection that is refused, since its address has the maximum."""
        self._arrived += 1
        self._refused_host = host
        if maximum <= MODEST_CONNECTIONS or self._clock.seconds() - self._other_at > GAP_SECONDS:
            error = f"an address already has {maximum} connections"
            self._entrance.failed(LIMIT, error, self._setting, lambda: self._arrived)


class ClientLimit:
    """
    Counts the connections of each client address, and closes those that are too many. Unix sockets are not counted.

    @param setting: the key of the limit, for the log.
    @ivar maximum: 0 or less for no limit. It may be changed; open connections stay.
    @ivar on_refused: called for each connection that is closed.
    """

    def __init__(self, setting: str, maximum: int, clock: IReactorTime, entrance: Entrance) -> None:
        self._refusals = ClientRefusals(entrance, setting, clock)
        self.maximum = maximum
        self.on_refused: Callable[[], object] = lambda: None
        self._setting = setting
        self._counts: Counter[str] = Counter()
        self._log = ThrottledLog(clock)

    def apply_to(self, factory: IProtocolFactory) -> IProtocolFactory:
        """Wrap a protocol factory. With TLS, wrap the TLS factory, so that unfinished handshakes count."""
        return _ClientLimitedFactory(self, factory)

    def allows(self, host: str) -> bool:
        """Return whether this client may open another connection. A refusal is logged."""
        if 0 < self.maximum <= self._counts[host]:
            text = "Refusing a connection: its address has too many ({setting}): from={peer}"
            self._log.warn(host, text, setting=self._setting, peer=host)
            self._refusals.refused(host, self.maximum)
            self.on_refused()
            return False
        self._refusals.accepted(host)
        return True

    def add(self, host: str, change: int) -> None:
        """Count a connection that was opened (1) or closed (-1)."""
        self._counts[host] += change
        if not self._counts[host]:
            del self._counts[host]


@implementer(IProtocolFactory)
class _ClientLimitedFactory(FactoryWrapper):
    def __init__(self, limit: ClientLimit, factory: IProtocolFactory) -> None:
        super().__init__(factory)
        self._limit = limit

    def buildProtocol(self, addr: IAddress) -> IProtocol | None:
        host = getattr(addr, "host", "")
        if not host:
            return self._factory.buildProtocol(addr)
        if not self._limit.allows(host):
            return _Refusal(b"")  # not None: Twisted's WrappingFactory would take it for a protocol
        return _counted(self._factory.buildProtocol(addr), partial(self._limit.add, host))


def _counted(protocol: IProtocol | None, count: Callable[[int], None]) -> IProtocol | None:
    if protocol is None:
        return None
    return (_HalfCloseableCounted if IHalfCloseableProtocol.providedBy(protocol) else _Counted)(count, protocol)


class _Refusal(Protocol):
    def __init__(self, message: bytes) -> None:
        self._message = message

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.write(self._message)
        self.transport.loseConnection()


@implementer(IProtocol)
class _Counted:
    """Unlike with Twisted's C{ProtocolWrapper}, the protocol gets the real transport, so writes cost nothing extra."""

    #: The protocol's own method. It is looked up each time, since a protocol may hand the connection over.
    dataReceived = property(attrgetter("_protocol.dataReceived"))

    def __init__(self, count: Callable[[int], None], protocol: IProtocol) -> None:
        self._count = count
        self._protocol = protocol

    def makeConnection(self, transport: ITransport) -> None:
        self._count(1)
        self._protocol.makeConnection(transport)

    def connectionMade(self) -> None:
        """The protocol's C{makeConnection} calls its own."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._count(-1)
        self._protocol.connectionLost(reason)


@implementer(IHalfCloseableProtocol)
class _HalfCloseableCounted(_Counted):
    _protocol: IHalfCloseableProtocol  # type: ignore[assignment]  # it provides both interfaces

    def readConnectionLost(self) -> None:
        self._protocol.readConnectionLost()

    def writeConnectionLost(self) -> None:
        self._protocol.writeConnectionLost()
