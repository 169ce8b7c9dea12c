"""
Send the metrics of each interval to statsd, DogStatsD and statsite.

Counters are sent as their sum. Of a sample, the newest values are sent, and each stands for a whole number of values.

Source: Consul's documentation of C{telemetry}; what Consul 1.21 sends.
"""

from __future__ import annotations

import math
import re
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence

from twisted.internet.interfaces import IListeningPort
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol, connectionDone
from twisted.internet.task import deferLater
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import Unavailable
from txconsul.interfaces import IMetricExporter, INetwork
from txconsul.language.host_port import split_address
from txconsul.metrics.metrics import Reported
from txconsul.system.unix_sender import UnixSender

DEFAULT_PORT = 8125
#: Largest datagram: it fits into one Ethernet frame.
DATAGRAM_BYTES = 1400
#: Packets that are formatted and sent together, and the seconds until the next ones. A receiver's buffer for UDP holds
#: about 90 by default.
BATCH_PACKETS, BATCH_SECONDS = 16, 0.01
#: Bytes that wait for a slow statsite. Above this, the rest of an interval is dropped.
WAITING_BYTES_MAX = 4 * 1024 * 1024

#: Characters that separate parts of a line, or stand for bytes that are not UTF-8.
_SEPARATORS = re.compile(r"[\s:|,\ud800-\udfff]")

UNIX = "unix://"
#: Added to the number of values that a rate stands for, so that rounding the rate cannot bring C{1/rate} below it.
_COUNT_MARGIN = 0.0001
_COUNT_MARGIN_DIGITS = 4
_TOO_SLOW = "the receiver reads too slowly"

FormatLines = Callable[[Iterable[Reported]], Iterator[bytes]]


def statsd_lines(reported: Iterable[Reported]) -> Iterator[bytes]:
    """The lines for statsd and statsite. Values of labels become parts of the name."""
    for metric in reported:
        name = _sanitize(".".join([metric.name, *[value for _, value in metric.labels]]))
        for value, rate in _values_with_rates(metric):
            if not math.isnan(value):
                yield f"{name}:{value:f}|{metric.kind}{rate}\n".encode()


def dogstatsd_lines(reported: Iterable[Reported], tags: Sequence[str]) -> Iterator[bytes]:
    """Yield the lines for DogStatsD. Labels become tags; names do not contain the host name."""
    for metric in reported:
        name = _sanitize(metric.name_without_host)
        labels = [f"{_sanitize(key)}:{_sanitize(value)}" if value else _sanitize(key) for key, value in metric.labels]
        ending = f"|#{','.join([*tags, *labels])}" if tags or labels else ""
        for value, rate in _values_with_rates(metric):
            if not math.isnan(value):
                text = f"{value:f}" if metric.kind == "ms" else f"{value:.6f}".rstrip("0").rstrip(".")
                yield f"{name}:{text}|{metric.kind}{rate}{ending}\n".encode()


def _values_with_rates(metric: Reported) -> Iterable[tuple[float, str]]:
    """
    Pair each value with the field for its rate. Some receivers round C{1/rate}, so each value stands for a whole number
    of values, and these numbers add up to all values of the interval.
    """
    sent = len(metric.values)
    values_per_sample, rest = divmod(round(sent / metric.share), sent) if sent and metric.share < 1 else (1, 0)
    rates = [_rate_field(values_per_sample)] * (sent - rest) + [_rate_field(values_per_sample + 1)] * rest
    return zip(metric.values, rates, strict=True)


def _rate_field(count: int) -> str:
    """
    Format the rate of a value that stands for C{count} values. C{1/rate} gives it, rounded down or to the nearest.

    >>> _rate_field(1), _rate_field(4), _rate_field(6)
    ('', '|@0.250000', '|@0.166664')
    """
    if count == 1:
        return ""
    digits = _COUNT_MARGIN_DIGITS + 2 * len(str(count))  # an error in the rate changes 1/rate by count² times as much
    rate = f"{1 / count:.{digits}f}"
    return f"|@{rate}" if 1 / float(rate) == count else f"|@{1 / (count + _COUNT_MARGIN):.{digits}f}"


def _sanitize(text: str) -> str:
    return _SEPARATORS.sub("_", text)


def packets(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Join lines into datagrams of at most L{DATAGRAM_BYTES}, unless one line is longer."""
    packet: list[bytes] = []
    size = 0
    for line in lines:
        if packet and size + len(line) > DATAGRAM_BYTES:
            yield b"".join(packet)
            packet, size = [], 0
        packet.append(line)
        size += len(line)
    if packet:
        yield b"".join(packet)


def host_and_port(address: str) -> tuple[str, int]:
    """
    Parse the address of a sink. As in Go, a missing host is this machine, and a port may be given by its name.

    @raise ValueError: the address is invalid.

    >>> host_and_port(":9125"), host_and_port("stats"), host_and_port("::1")
    (('127.0.0.1', 9125), ('stats', 8125), ('::1', 8125))
    """
    if "://" in address:
        raise ValueError(f"expected HOST:PORT; only that of DogStatsD may also be {UNIX}PATH")
    if address.count(":") > 1 and "[" not in address:
        address = f"[{address}]"
    start, colon, service = address.rpartition(":")
    if colon and service[:1].isalpha() and not service.endswith("]"):
        try:
            address = f"{start}:{socket.getservbyname(service)}"
        except OSError:
            raise ValueError(f"unknown port {service}") from None
    host, port = split_address(address, DEFAULT_PORT)
    return host or "127.0.0.1", port


@implementer(IMetricExporter)
class _LineExporter(ABC):
    """Sends lines of text. The connection is opened again if it was lost."""

    def __init__(self, network: INetwork, address: str, lines: FormatLines) -> None:
        """@raise ValueError: the address is invalid."""
        self._network = network
        self._address = address
        self._lines = lines
        self._validate_address()

    def _validate_address(self) -> None:
        host_and_port(self._address)

    async def send(self, metrics: Sequence[Reported]) -> None:
        await self.connect()
        for number, packet in enumerate(packets(self._lines(metrics)), 1):
            self._write(packet)
            if number % BATCH_PACKETS == 0:
                await deferLater(self._network.clock, BATCH_SECONDS)

    @abstractmethod
    async def connect(self) -> None:
        """Open the connection if it is not open."""

    @abstractmethod
    def _write(self, packet: bytes) -> None:
        """Send some lines over the open connection. @raise Unavailable: they are dropped."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection."""


class DatagramExporter(_LineExporter):
    """Sends datagrams: statsd and DogStatsD."""

    def __init__(self, network: INetwork, address: str, lines: FormatLines) -> None:
        super().__init__(network, address, lines)
        self._port: IListeningPort | None = None
        self._sender = _Sender()
        self._destination = ("", 0)

    async def connect(self) -> None:
        """Look up the host each time, because its address can change."""
        name, port = host_and_port(self._address)
        host = await self._network.resolve(name)
        if self._port is None or (":" in host) != (":" in self._destination[0]):
            if self._port is not None:
                self._port.stopListening()
            interface = r"\:\:" if ":" in host else "0.0.0.0"
            self._port = await self._network.datagrams(f"udp:0:interface={interface}", self._sender)
        self._destination = (host, port)

    def _write(self, packet: bytes) -> None:
        assert self._sender.transport is not None
        self._sender.transport.write(packet, self._destination)

    def close(self) -> None:
        port, self._port = self._port, None
        if port is not None:
            port.stopListening()


class _Sender(DatagramProtocol):
    noisy = False


class UnixExporter(_LineExporter):
    """Sends datagrams to a Unix socket: DogStatsD. As in Consul, the socket need not exist when the agent starts."""

    _sender: UnixSender | None = None

    def _validate_address(self) -> None:
        if self._address == UNIX:
            raise ValueError(f"expected {UNIX}PATH")

    async def connect(self) -> None:
        if self._sender is None:
            path = self._address.removeprefix(UNIX)
            self._sender = UnixSender([path], [socket.SOCK_DGRAM], self._network.clock.seconds)

    def _write(self, packet: bytes) -> None:
        sender = self._sender
        assert sender is not None
        if not sender.send(packet):
            raise Unavailable(_TOO_SLOW if sender.is_connected else sender.error)

    def close(self) -> None:
        sender, self._sender = self._sender, None
        if sender is not None:
            sender.close()


class StreamExporter(_LineExporter):
    """Sends lines over one TCP connection: statsite."""

    _connection: _Connection | None = None

    async def connect(self) -> None:
        if self._connection is not None and self._connection.connected:
            return
        host, port = host_and_port(self._address)
        factory = Factory.forProtocol(_Connection)
        factory.noisy = False
        self._connection = await self._network.connect(f"tcp:{host.replace(':', chr(92) + ':')}:{port}", factory)

    def _write(self, packet: bytes) -> None:
        assert self._connection is not None
        self._connection.put(packet)

    def close(self) -> None:
        if self._connection is not None and self._connection.transport is not None:
            self._connection.transport.loseConnection()


class _Connection(Protocol):
    """The connection to statsite. It is a producer, so the transport reports how much statsite has taken."""

    def connectionMade(self) -> None:
        """See L{Protocol}."""
        self._waiting = bytearray()
        self._paused = False
        self.transport.registerProducer(self, True)  # type: ignore[union-attr]

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}. The next interval opens another connection."""
        self.connected = 0

    def put(self, data: bytes) -> None:
        """Send the data as soon as the statsite server reads. @raise Unavailable: too much data waits already."""
        if not self._paused:
            self.transport.write(data)  # type: ignore[union-attr]
        elif len(self._waiting) + len(data) <= WAITING_BYTES_MAX:
            self._waiting += data
        else:
            raise Unavailable(_TOO_SLOW)

    def pauseProducing(self) -> None:
        """See L{IPushProducer<twisted.internet.interfaces.IPushProducer>}."""
        self._paused = True

    def resumeProducing(self) -> None:
        """See L{IPushProducer<twisted.internet.interfaces.IPushProducer>}."""
        self._paused = False
        waiting, self._waiting = self._waiting, bytearray()
        if waiting:
            self.put(bytes(waiting))

    def stopProducing(self) -> None:
        """See L{IPushProducer<twisted.internet.interfaces.IPushProducer>}."""
        self._waiting.clear()
