"""A DNS server with a catalog, queried without sockets."""

from random import Random
from typing import Any

from twisted.internet.defer import Deferred, fail, maybeDeferred, succeed
from twisted.internet.testing import StringTransport

from tests.agent.caching import CachedServer
from tests.api.methods.serving import Served
from txconsul.api.dns.message import (
    AAAA,
    ANY,
    AXFR,
    CNAME,
    EDNS,
    MX,
    NS,
    PTR,
    SOA,
    SRV,
    TXT,
    A,
    Message,
    Question,
    ResourceRecord,
    decode,
    encode,
    format_name,
    make_name,
)
from txconsul.api.dns.server import DNSServer
from txconsul.api.dns.settings import DNSSettings
from txconsul.basics.caching.entry import FetchLimits
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck

TYPES = {"A": A, "AAAA": AAAA, "ANY": ANY, "AXFR": AXFR, "CNAME": CNAME, "MX": MX, "NS": NS, "PTR": PTR, "SOA": SOA}
TYPES |= {"SRV": SRV, "TXT": TXT}
NOW = 1_700_000_000


def question(name: str, kind: str = "A", size: int | None = None, options: Any = (), id: int = 7) -> bytes:
    """A question as bytes."""
    message = Message(id=id, recursion_desired=True, questions=[Question(make_name(name), TYPES[kind])])
    if size is not None:
        message.additional.append(EDNS(size, tuple(options)).record())
    return encode(message)


def responses(server: DNSServer, packet: bytes, udp: bool = True, client_address: str = "") -> list[bytes]:
    """Send bytes to a server. The list has its response, now or later, unless there is none."""
    sent: list[bytes] = []
    maybeDeferred(server.respond, packet, udp, client_address).addCallback(lambda got: got and sent.append(got))
    return sent


def show(record: ResourceRecord) -> str:
    """A record as text: name, TTL, type, data."""
    types = {number: name for name, number in TYPES.items()}
    kind = types.get(record.type, str(record.type))
    first: Any = record.data[0]
    if kind in ("A", "AAAA"):
        separator = "." if kind == "A" else ":"
        text = separator.join(map(str, first)) if kind == "A" else first.hex()
    elif kind == "SRV":
        numbers = [int.from_bytes(first[at : at + 2], "big") for at in (0, 2, 4)]
        text = f"{numbers[0]} {numbers[1]} {numbers[2]} {format_name(record.data[1])}"  # type: ignore[arg-type]
    elif kind == "TXT":
        text = first[1:].decode()
    elif isinstance(first, tuple):
        text = format_name(first)
    else:
        text = first.hex()
    return f"{format_name(record.name)} {record.ttl} {kind} {text}"


class FakeNetwork:
    """
    Sends questions nowhere.

    @ivar places: receivers of datagrams.
    @ivar sent: what they sent, with the address.
    @ivar refused: closed ports.
    """

    def __init__(self, clock: Any) -> None:
        self.clock = clock
        self.places: list[Any] = []
        self.sent: list[tuple[bytes, Any]] = []
        self.refused: set[int] = set()
        self.connections: list[tuple[str, Any]] = []

    def datagrams(self, description: str, receiver: Any) -> Deferred[Any]:
        """A place that remembers."""
        place = FakePlace(self, receiver)
        self.places.append(receiver)
        receiver.makeConnection(place)
        return succeed(place)

    def connect(self, description: str, factory: Any) -> Deferred[Any]:
        """A connection that remembers."""
        port = int(description.rpartition(":")[2])
        if port in self.refused:
            return fail(ConnectionRefusedError())
        protocol = factory.buildProtocol(None)
        self.connections.append((description, protocol))
        protocol.makeConnection(StringTransport())
        return succeed(protocol)


class FakePlace:
    """The transport of a receiver."""

    def __init__(self, network: FakeNetwork, receiver: Any) -> None:
        self._network = network
        self._receiver = receiver
        self._to: Any = None

    def connect(self, host: str, port: int) -> None:
        """Store the destination."""
        self._to = (host, port)
        if port in self._network.refused:
            self._receiver.connectionRefused()

    def write(self, data: bytes, address: Any = None) -> None:
        """Remember."""
        self._network.sent.append((data, address or self._to))

    def stopListening(self) -> None:
        """Go."""
        self._network.places.remove(self._receiver)
        self._receiver.doStop()


class Asking:
    """
    The DNS server, its catalog, and a client.

    @ivar bytes: the last answer.
    """

    def __init__(self, **settings: Any) -> None:
        self.served = Served()
        self.network = FakeNetwork(self.served.clock)
        self.server = DNSServer(
            self.served.door,
            DNSSettings(datacenter="dc1", **settings),
            self.network,  # type: ignore[arg-type]
            Random(1),
            Random(2),
            lambda: NOW,
        )
        self.bytes = b""

    def register(self, node: str, address: str, **more: Any) -> None:
        """Add to the catalog; C{service} and C{checks} are those of the record."""
        self.served.call("Catalog.Register", RegisterRequest(datacenter="dc1", node=node, address=address, **more))

    def service(self, node: str, host: str, name: str, port: int = 80, status: str = "", **more: Any) -> None:
        """Add an instance, with a check of this status."""
        service = NodeService(id=name, service=name, port=port, **more)
        checks = (HealthCheck(node=node, check_id="c", name="c", status=status, service_id=name),) if status else None
        self.register(node, host, service=service, checks=checks)

    def deregister(self, node: str) -> None:
        """Take a node away."""
        self.served.call("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node=node))

    def send(self, packet: bytes, udp: bool = True) -> list[bytes]:
        """Send bytes, and return the answer: empty, or one message."""
        return responses(self.server, packet, udp)

    def ask(self, name: str, kind: str = "A", size: int | None = None, udp: bool = True, options: Any = ()) -> Message:
        """The answer to a question."""
        (self.bytes,) = self.send(question(name, kind, size, options), udp)
        return decode(self.bytes)

    def answers(self, name: str, kind: str = "A", **more: Any) -> list[str]:
        """The answers to a question, in order of their text."""
        return sorted(map(show, self.ask(name, kind, **more).answer))


class CachedAsking(Asking):
    """An edge before an agent's cache."""

    def __init__(self, limits: FetchLimits | None = None, **settings: Any) -> None:
        super().__init__()
        self.served = self.cached = CachedServer(limits)
        self.register("first", "10.0.0.9")
        self.register("second", "10.0.0.9")
        self.server = DNSServer(
            self.cached.cache,
            DNSSettings(datacenter="dc1", use_cache=True, **settings),
            self.network,  # type: ignore[arg-type]
            Random(1),
            Random(2),
            lambda: NOW,
        )

    def send(self, packet: bytes, udp: bool = True) -> list[bytes]:
        """Return the answer, which may need a turn of the reactor."""
        sent = super().send(packet, udp)
        if not sent:
            self.cached.turn()
        return sent


def many(count: int, **settings: Any) -> Asking:
    """A service with many instances."""
    asking = Asking(**settings)
    for number in range(count):
        asking.service(f"n{number:02}", f"10.7.{number >> 8}.{number & 255}", "many")
    return asking
