"""
The DNS server over UDP and TCP.

The response to a repeated query comes from the cache, with the new ID. Other queries are decoded and answered from the
catalog, or forwarded to a recursor.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IPushProducer, IReactorTime
from twisted.internet.protocol import DatagramProtocol, Factory, connectionDone
from twisted.logger import Logger
from twisted.protocols.basic import Int16StringReceiver
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.dns.authoritative_responses import Reply, Responder, has_one_question, refusal
from txconsul.dns.cache import AnswerCache
from txconsul.dns.catalog_lookups import IDoor, Lookups
from txconsul.dns.message import (
    BADVERS,
    FORMERR,
    NOTIMP,
    NXDOMAIN,
    SERVFAIL,
    Malformed,
    Message,
    decode,
    encode,
    read_id,
    read_rcode,
)
from txconsul.dns.query_metrics import QueryMetrics
from txconsul.dns.recursor import Recursor
from txconsul.dns.settings import DNSSettings
from txconsul.dns.truncation import answers_to_collect, encode_for_tcp, encode_for_udp
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Metrics

#: Open TCP connections: each needs a file descriptor.
CONNECTIONS_MAX = 1024
#: Seconds until an idle TCP connection is closed (RFC 7766 6.2.3 asks for "a few seconds").
IDLE_SECONDS = 10.0
#: With a smaller C{max_stale}, responses are not cached, since the age of cached ones is not checked.
MAX_STALE_FOR_CACHING_SECONDS = 3600.0

_QR = 0x80

_log = Logger()

Send = Callable[[bytes], object]


class DNSServer:
    """
    Responds to queries.

    @ivar streams: the factory for TCP.
    """

    def __init__(
        self,
        door: IDoor,
        settings: DNSSettings,
        network: INetwork,
        rng: Random,
        secret_rng: Random,
        now_utc: Callable[[], float],
        metrics: Metrics | None = None,
        node: str = "",
    ) -> None:
        """
        @param rng: for the order of records.
        @param secret_rng: for the IDs of queries to recursors; it must be unpredictable.
        @param now_utc: seconds since 1970.
        @param node: the node's name, a label of the metrics.
        """
        self.times = QueryMetrics(metrics or Metrics(), node, network.clock.seconds)
        self._door = door
        self._network = network
        self._rng = rng
        self._secret_rng = secret_rng
        self._now_utc = now_utc
        self.udp_cache = AnswerCache()
        self.tcp_cache = AnswerCache()
        self.streams = _TCPFactory(self, network.clock)
        self._configure(settings)

    def change(self, settings: DNSSettings) -> None:
        """Use other settings, except for the domains, and clear the cache."""
        current = self._settings
        self._configure(msgspec.structs.replace(settings, domain=current.domain, alternative=current.alternative))
        self.forget()

    def forget(self) -> None:
        """Clear the cache."""
        self.udp_cache.clear()
        self.tcp_cache.clear()

    def _configure(self, settings: DNSSettings) -> None:
        self._settings = settings
        self._recursor = Recursor(self._network, settings, self._secret_rng) if settings.recursors else None
        resolve = None if self._recursor is None else self._recursor.resolve
        self._responder = Responder(self._door, settings, self._rng, self._now_utc, resolve)
        self._caches = settings.allow_stale and settings.max_stale >= MAX_STALE_FOR_CACHING_SECONDS

    def datagrams(self) -> DatagramProtocol:
        """A protocol for UDP; each address needs its own."""
        return _UDPProtocol(self)

    def stop(self) -> None:
        """Clear the cache and close the connections. The ports must be closed before."""
        self.forget()
        for stream in list(self.streams.open):
            stream.close()

    def answer(self, packet: bytes, udp: bool, send: Send, client_address: str = "") -> None:
        """
        Respond to a message that is not in the cache.

        @param send: called with the response, now or later; not called if the message gets none.
        @param client_address: empty if it is unknown.
        """
        try:
            question = decode(packet)
        except Malformed as error:
            self._refuse_malformed(packet, error, send)
            return
        if question.response:
            return
        if question.opcode or not has_one_question(question):
            question.additional = []
            send(encode(refusal(question, NOTIMP if question.opcode else FORMERR)))
            return
        started = self.times.seconds()
        lookups = self._responder.lookups(client_address)
        deferred = Deferred.fromCoroutine(self._answer(packet, question, udp, lookups))
        at_once = deferred.called
        deferred.addCallbacks(
            self._send_and_cache,
            self._on_failure,
            callbackArgs=(packet, question, udp, lookups, at_once, started, send),
            errbackArgs=(packet, question, send),
        )

    async def _answer(
        self, packet: bytes, question: Message, udp: bool, lookups: Lookups
    ) -> tuple[bytes | None, Reply | None]:
        edns = question.edns()
        if edns is not None and edns.version:
            return encode(refusal(question, BADVERS)), None
        size = None if edns is None else edns.size
        reply = await self._responder.answer(question, lookups, answers_to_collect(udp, size))
        if reply.forward and self._recursor is not None:
            forwarded = await self._recursor.forward(packet, question.questions[0], udp)
            if forwarded is not None and not (reply.name_exists and read_rcode(forwarded) == NXDOMAIN):
                return forwarded, None
        settings = self._settings
        compress = not settings.disable_compression
        if udp:
            encoded = encode_for_udp(reply.message, compress, size, settings.udp_answer_limit, settings.enable_truncate)
        else:
            encoded = encode_for_tcp(reply.message, compress, settings.enable_truncate)
        return encoded, reply

    def _send_and_cache(
        self,
        result: tuple[bytes, Reply | None],
        packet: bytes,
        question: Message,
        udp: bool,
        lookups: Lookups,
        at_once: bool,
        started: float,
        send: Send,
    ) -> None:
        encoded, reply = result
        send(encoded)
        self.times.measure(packet, started)
        if lookups.is_stale:
            self.times.stale.add()
        # A slow lookup may be outdated already, and responses of recursors are not ours to cache. Queries with EDNS
        # options are rarely repeated.
        if not (self._caches and at_once and lookups.is_cacheable) or reply is None or reply.forward:
            return
        edns = question.edns()
        if edns is not None and edns.options:
            return
        cache = self.udp_cache if udp else self.tcp_cache
        cache.put(
            packet[2:], encoded[2:], lookups.is_random, lambda invalidate: self._door.watch(lookups.reads, invalidate)
        )

    def _refuse_malformed(self, packet: bytes, error: Malformed, send: Send) -> None:
        id = read_id(packet)
        if id is None or packet[2] & _QR:
            return
        _log.debug("malformed DNS query: {error}", error=error)
        send(encode(Message(id=id, response=True, rcode=FORMERR)))

    def _on_failure(self, failure: Failure, packet: bytes, question: Message, send: Send) -> None:
        if failure.check(Malformed):
            self._refuse_malformed(packet, failure.value, send)  # type: ignore[arg-type]
            return
        _log.failure("unhandled error while answering a DNS query", failure)
        question.additional = []
        send(encode(refusal(question, SERVFAIL)))


class _UDPProtocol(DatagramProtocol):
    """The UDP protocol for one address."""

    noisy = False

    def __init__(self, server: DNSServer) -> None:
        self._server = server
        self._get_cached = server.udp_cache.get
        self._seconds = server.times.seconds
        self._measure = server.times.measure

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        started = self._seconds()
        cached = self._get_cached(datagram[2:])
        if cached is not None:
            self.transport.write(datagram[:2] + cached, addr)  # type: ignore[union-attr]
            self._measure(datagram, started)
            return
        self._server.answer(datagram, True, lambda answer: self._send(answer, addr), addr[0])

    def _send(self, answer: bytes, addr: tuple[str, int]) -> None:
        if self.transport is not None:
            self.transport.write(answer, addr)


@implementer(IPushProducer)
class _TCPProtocol(Int16StringReceiver, TimeoutMixin):
    """
    A TCP connection: each message follows its length (RFC 1035 4.2.2). Responses are sent when they are ready, in any
    order (RFC 7766 6.2.1.1). While the client does not read them, no more queries are read.
    """

    transport: Any

    def __init__(self, factory: _TCPFactory, client_address: str) -> None:
        self._factory = factory
        self._is_open = False
        self._client_address = client_address

    def callLater(self, period: float, func: Callable[[], object]) -> IDelayedCall:
        return self._factory.clock.callLater(period, func)

    def connectionMade(self) -> None:
        self._is_open = True
        self._factory.open.add(self)
        self.setTimeout(IDLE_SECONDS)
        self.transport.registerProducer(self, True)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._is_open = False
        self._factory.open.discard(self)
        self.setTimeout(None)

    def stringReceived(self, string: bytes) -> None:
        """See L{Int16StringReceiver}: a query."""
        if not self._is_open:
            return
        self.resetTimeout()
        server = self._factory.server
        started = server.times.seconds()
        cached = server.tcp_cache.get(string[2:])
        if cached is not None:
            self.sendString(string[:2] + cached)
            server.times.measure(string, started)
        else:
            server.answer(string, False, self._send, self._client_address)

    def _send(self, answer: bytes) -> None:
        if self._is_open:
            self.sendString(answer)

    def timeoutConnection(self) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection."""
        if self._is_open:
            self._is_open = False
            self.transport.unregisterProducer()
            if self.paused:
                self.transport.abortConnection()
            else:
                self.transport.loseConnection()

    def stopProducing(self) -> None:
        """See L{IPushProducer}."""


class _TCPFactory(Factory):
    """
    Accepts TCP connections at all addresses.

    @ivar open: the open connections.
    """

    noisy = False

    def __init__(self, server: DNSServer, clock: IReactorTime) -> None:
        self.server = server
        self.clock = clock
        self.open: set[_TCPProtocol] = set()

    def buildProtocol(self, addr: object) -> _TCPProtocol | None:
        """@param addr: the client. Behind a load balancer, this is not the transport's peer."""
        return _TCPProtocol(self, getattr(addr, "host", "")) if len(self.open) < CONNECTIONS_MAX else None
