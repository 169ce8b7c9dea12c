"""
Forwards queries to other DNS servers.

Each query has its own socket and a random ID, so responses are hard to forge (RFC 5452 4).
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionLost, ConnectionRefusedError
from twisted.internet.interfaces import IListeningPort
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.protocols.basic import Int16StringReceiver
from twisted.python.failure import Failure

from txconsul.dns.message import (
    CNAME,
    NOERROR,
    NXDOMAIN,
    A,
    Malformed,
    Message,
    Name,
    Question,
    ResourceRecord,
    decode,
    encode,
    lower_name,
)
from txconsul.dns.settings import DNSSettings
from txconsul.errors import drop_frames
from txconsul.interfaces import INetwork
from txconsul.metrics.entrances import Entrance
from txconsul.net.throttled_log import ThrottledLog
from txconsul.records.operator.entrances import FAULT, LIMIT, RECURSORS

#: Queries at the same time: each needs a socket. More are refused, which also ends loops between servers.
RECURSOR_QUERIES_MAX = 256
#: The most seconds that a probe waits, and those for which a response makes it unnecessary.
PROBE_SECONDS, EVIDENCE_SECONDS = 2.0, 3.0
#: Any response to it shows that a server runs. No such name can exist (RFC 6761 6.4).
_PROBE = Question((b"txconsul-probe", b"invalid"), A)
#: An error in a response may be the fault of its name. Errors count if so many names get one, and no query succeeds.
_FAILED_NAMES_MIN = 3


def _decode_response(packet: bytes, question: Question, id: int) -> Message | None:
    """Decode a response; None if it is not one to this question."""
    try:
        message = decode(packet)
    except Malformed:
        return None
    if not message.response or message.id != id or len(message.questions) != 1:
        return None
    echoed = message.questions[0]
    same = echoed.type == question.type and echoed.class_ == question.class_
    return message if same and lower_name(echoed.name) == lower_name(question.name) else None


def _follow_chain(name: Name, answers: Sequence[ResourceRecord], kinds: Sequence[int]) -> list[ResourceRecord]:
    """The CNAME records that lead from a name, in their order, and then the records of these types at their end."""
    aliases = {lower_name(record.name): record for record in reversed(answers) if record.type == CNAME}
    chain = []
    name = lower_name(name)
    while (alias := aliases.pop(name, None)) is not None:
        chain.append(alias)
        name = lower_name(alias.data[0])  # type: ignore[arg-type]
    ends = [record for record in answers if record.type in kinds and record.type != CNAME]
    return chain + [record for record in ends if lower_name(record.name) == name]


class _UDPQuery(DatagramProtocol):
    """
    Waits for the response of one server; other datagrams are ignored.

    @ivar has_ended: whether the query has ended.
    """

    noisy = False

    def __init__(self, server: tuple[str, int], question: Question, id: int) -> None:
        self._server = server
        self._question = question
        self._id = id
        self.has_ended = False
        self.response: Deferred[tuple[bytes, Message]] = Deferred()

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        if addr[:2] != self._server or self.has_ended or self.response.called:
            return
        message = _decode_response(datagram, self._question, self._id)
        if message is not None:
            self.response.callback((datagram, message))

    def connectionRefused(self) -> None:
        if not (self.has_ended or self.response.called):
            self.response.errback(ConnectionRefusedError())

    stopProtocol = connectionRefused


class _TCPQuery(Int16StringReceiver):
    """
    One query and its response over TCP.

    @ivar has_ended: whether the query has ended.
    """

    def __init__(self, packet: bytes, question: Question, id: int) -> None:
        self._packet = packet
        self._question = question
        self._id = id
        self.has_ended = False
        self.response: Deferred[tuple[bytes, Message]] = Deferred()

    def connectionMade(self) -> None:
        self.sendString(self._packet)

    def stringReceived(self, string: bytes) -> None:
        if self.has_ended or self.response.called:
            return
        message = _decode_response(string, self._question, self._id)
        if message is None:
            self.response.errback(Malformed("the answer is to another question"))
        else:
            self.response.callback((string, message))

    def connectionLost(self, reason: Failure = Failure(ConnectionLost())) -> None:  # noqa: B008
        if not (self.has_ended or self.response.called):
            self.response.errback(reason)


class Recursor:
    """
    Sends queries to the recursors of the settings.

    @param rng: for IDs and the order of servers; it must be unpredictable.
    @param entrance: counts the queries and their failures.
    """

    def __init__(self, network: INetwork, settings: DNSSettings, rng: Random, entrance: Entrance | None = None) -> None:
        self._entrance = entrance or Entrance(RECURSORS, network.clock.seconds)
        self._responded_at = -inf
        #: The first names since the last success for which all servers have responded with an error.
        self._failed_names: set[Name] = set()
        self._network = network
        self._servers = settings.recursors
        self._timeout = settings.recursor_timeout
        self._random = settings.recursor_random
        self._rng = rng
        self._running = 0
        self._log = ThrottledLog(network.clock, "txconsul.dns")

    async def forward(self, packet: bytes, question: Question, udp: bool) -> bytes | None:
        """
        Forward a query to one server after the other.

        @param packet: the query as it was received.
        @param udp: whether it was received, and is forwarded, over UDP or TCP.
        @return: the first response with NOERROR or NXDOMAIN; None if there is none.
        """
        response = await self._forward(packet, question, udp)
        return None if response is None else packet[:2] + response[0][2:]

    async def resolve(self, name: Name, kinds: Sequence[int]) -> list[ResourceRecord]:
        """
        The CNAME chain of a host name, and the records at its end; empty if it cannot be resolved.

        @param kinds: the query types. They are queried at the same time.
        """
        queries = [Deferred.fromCoroutine(self._query_answers(Question(name, kind))) for kind in kinds]
        return _follow_chain(name, [record for query in queries for record in await query], kinds)

    async def _query_answers(self, question: Question) -> list[ResourceRecord]:
        """The answer section of the response, over TCP if it does not fit into a datagram."""
        packet = encode(Message(recursion_desired=True, questions=[question]))
        response = await self._forward(packet, question, True)
        if response is not None and response[1].truncated:
            response = await self._forward(packet, question, False) or response
        return [] if response is None else response[1].answer

    async def _forward(self, packet: bytes, question: Question, udp: bool) -> tuple[bytes, Message] | None:
        if self._running >= RECURSOR_QUERIES_MAX:
            self._log.warn("busy", "too many queries to recursors: count={count}", count=self._running)
            self._count(LIMIT, f"{self._running} queries wait for a response")
            return None
        servers = [*self._servers]
        if self._random:
            self._rng.shuffle(servers)
        self._running += 1
        results = []
        try:
            for server in servers:
                results.append(result := await self._forward_to(packet, question, udp, server))
                if not isinstance(result, str) and result[1].rcode in (NOERROR, NXDOMAIN):
                    self._failed_names.clear()
                    self._count()
                    return result
        finally:
            self._running -= 1
        codes = [result[1].rcode for result in results if not isinstance(result, str)]
        if not codes:
            self._count(FAULT, "; ".join(map(str, results)))
        elif len(self._failed_names) < _FAILED_NAMES_MIN:
            self._failed_names.add(lower_name(question.name))
            self._count()
        else:
            self._count(FAULT, f"the response code is {codes[-1]}, for different names")
        return None

    def _count(self, cause: str = "", error: str = "") -> None:
        self._entrance.requests += 1
        self._entrance.failed(cause, error)

    async def probe(self) -> str:
        """Return the errors of the servers if none responds. Each gets two queries, since one may be lost."""
        clock, packet = self._network.clock, encode(Message(recursion_desired=True, questions=[_PROBE]))
        if clock.seconds() - self._responded_at <= EVIDENCE_SECONDS:
            return ""
        seconds = min(self._timeout, PROBE_SECONDS)
        attempts = [self._forward_to(packet, _PROBE, True, server, seconds) for server in [*self._servers] * 2]
        errors = []
        for query in [*map(Deferred.fromCoroutine, attempts)]:
            if not isinstance(result := await query, str):
                return ""
            errors.append(result)
        return "; ".join(dict.fromkeys(errors))

    async def _forward_to(
        self, packet: bytes, question: Question, udp: bool, server: tuple[str, int], seconds: float = 0.0
    ) -> tuple[bytes, Message] | str:
        """Return the response of a server, or why there is none. @param seconds: replaces the timeout."""
        id = self._rng.getrandbits(16)
        packet = id.to_bytes(2, "big") + packet[2:]
        try:
            response = await (self._send_udp if udp else self._send_tcp)(
                packet, question, id, server, seconds or self._timeout
            )
        except Exception as error:
            self._log.info(
                server, "recursor {host}:{port} failed: {error!r}", host=server[0], port=server[1], error=error
            )
            drop_frames(error)
            return f"no response from {server[0]} port {server[1]} ({type(error).__name__})"
        self._responded_at = self._network.clock.seconds()
        return response

    async def _send_udp(
        self, packet: bytes, question: Question, id: int, server: tuple[str, int], seconds: float
    ) -> tuple[bytes, Message]:
        protocol = _UDPQuery(server, question, id)
        interface = r"\:\:" if ":" in server[0] else "0.0.0.0"
        port: IListeningPort = await self._network.datagrams(f"udp:0:interface={interface}", protocol)
        try:
            assert protocol.transport is not None
            protocol.transport.connect(*server)
            if not protocol.response.called:
                protocol.transport.write(packet, None)
            return await protocol.response.addTimeout(seconds, self._network.clock)
        finally:
            protocol.has_ended = True
            port.stopListening()

    async def _send_tcp(
        self, packet: bytes, question: Question, id: int, server: tuple[str, int], seconds: float
    ) -> tuple[bytes, Message]:
        protocol = _TCPQuery(packet, question, id)
        host = server[0].replace(":", r"\:")
        factory = Factory.forProtocol(lambda: protocol)  # type: ignore[arg-type]
        factory.noisy = False
        clock = self._network.clock
        connected: Deferred[object] = self._network.connect(f"tcp:{host}:{server[1]}", factory)
        await connected.addTimeout(seconds, clock)
        try:
            return await protocol.response.addTimeout(seconds, clock)
        finally:
            protocol.has_ended = True
            if protocol.transport is not None:
                protocol.transport.loseConnection()
