"""
The DNS server over UDP and TCP.

A query is answered from the cached entry of its question, from the catalog, or by a recursor. A response that is
available at once is never a Deferred.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from copy import copy
from functools import partial
from random import Random
from typing import Any

import msgspec
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IHalfCloseableProtocol, IPushProducer, IReactorTime
from twisted.internet.protocol import DatagramProtocol, Factory, connectionDone
from twisted.logger import Logger
from twisted.protocols.basic import Int16StringReceiver
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.api.dns.address_answers import ADDRESS_BYTES
from txconsul.api.dns.authoritative_responses import DNSSubject, Responder, refusal
from txconsul.api.dns.cache import AnswerCache, CachedQuestion
from txconsul.api.dns.catalog_lookups import DNSReader, IDoor, Instances, Lookups
from txconsul.api.dns.message import (
    BADVERS,
    FORMERR,
    NOTIMP,
    NXDOMAIN,
    SERVFAIL,
    SRV,
    Malformed,
    Message,
    Question,
    decode_query,
    decode_question,
    encode,
    encode_question,
    read_id,
    read_rcode,
)
from txconsul.api.dns.pending_queries import FLOODING_QUERIES_MAX, PendingQueries, group_of
from txconsul.api.dns.queries import DNSQuery, form_of, is_supported, split_query
from txconsul.api.dns.query_metrics import QueryMetrics
from txconsul.api.dns.recursor import Recursor
from txconsul.api.dns.settings import DNSSettings
from txconsul.api.dns.weights import Weigher, WeightedHosts
from txconsul.api.methods.catalog.reads import health_service_nodes
from txconsul.basics.sized_cache import Budget
from txconsul.door.read_responses import ReadResponse, View
from txconsul.errors import TxconsulError
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Metrics
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.operator.entrances import DNS, OWN_TOKEN
from txconsul.records.query import Context
from txconsul.system.scheduling.load_meter import Load
from txconsul.system.throttled_log import ThrottledLog

#: Open TCP connections: each needs a file descriptor.
CONNECTIONS_MAX = 1024
#: Queries of a TCP connection that are handled before other work has its turn.
TURN_QUERIES_MAX = 32
#: Seconds until an idle TCP connection is closed (RFC 7766 6.2.3 asks for "a few seconds").
IDLE_SECONDS = 10.0
#: With a smaller C{max_stale}, each query makes a read, since the age of cached responses is not checked.
MAX_STALE_FOR_CACHING_SECONDS = 3600.0

_QR = 0x80

_log = Logger("txconsul.dns")

#: A response without its ID, now or later.
_Response = bytes | Deferred[bytes]


class DNSServer:
    """
    Responds to queries.

    @ivar streams: the factory for TCP.
    @ivar recursor: None without recursors.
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
        budget: Budget | None = None,
        hides_all: Callable[[], bool | None] = lambda: False,
        load: Load | None = None,
    ) -> None:
        """
        @param rng: for the order of records.
        @param secret_rng: for the IDs of queries to recursors; it must be unpredictable.
        @param now_utc: seconds since 1970.
        @param node: the node's name, a label of the metrics.
        @param hides_all: returns whether the agent has no token for DNS, and the anonymous token may read no instance;
            None while that is not known. Servers never tell that token that they have left out instances.
        """
        self._hides_all = hides_all
        metrics = metrics or Metrics()
        self._load = load or Load(network.clock, metrics)
        self._pending = PendingQueries(network.clock.seconds, self._load.is_busy)
        self.times = QueryMetrics(metrics, node, network.clock.seconds)
        self._log = ThrottledLog(network.clock, "txconsul.dns")
        self._door = door
        self._network = network
        self._rng = rng
        self._secret_rng = secret_rng
        self._now_utc = now_utc
        self.cache = AnswerCache(door, budget or Budget())
        self._no_cache = AnswerCache(door, Budget(0))
        self.streams = _TCPFactory(self, network.clock)
        domains = filter(None, (*settings.zone(), (b"arpa",)))
        self._catalog_domains = tuple(encode_question(Question(domain, 0))[:-4] for domain in domains)
        self._configure(settings)

    def change(self, settings: DNSSettings) -> None:
        """Use other settings, except for the domains, and clear the cache."""
        current = self._settings
        self._configure(msgspec.structs.replace(settings, domain=current.domain, alternative=current.alternative))
        self.forget()

    def forget(self) -> None:
        """Clear the cache."""
        self.cache.clear()

    def _configure(self, settings: DNSSettings) -> None:
        self._settings = settings
        self.recursor = (
            Recursor(self._network, settings, self._secret_rng, self.times.recursors) if settings.recursors else None
        )
        resolve = None if self.recursor is None else self.recursor.resolve
        self._reader = DNSReader(self._door, settings, self.times, self._now_utc)
        self._weigher = Weigher(settings, self._network.clock) if settings.use_weights else None
        self._responder = Responder(self._reader, self._rng, self._now_utc, resolve, self._log, self._weigher)
        self._watches = settings.allow_stale and settings.max_stale >= MAX_STALE_FOR_CACHING_SECONDS

    def with_token(self, token: str) -> DNSServer:
        """A server for one query that has a token of its own. It shares no cached response with other queries."""
        server = copy(self)
        server.cache, server._watches = self._no_cache, False
        server._reader = copy(self._reader)
        server._reader.context = Context(token=token, source="dns")
        return server

    def datagrams(self) -> DatagramProtocol:
        """A protocol for UDP; each address needs its own."""
        return _UDPProtocol(self)

    def stop(self) -> None:
        """Clear the cache and close the connections. The ports must be closed before."""
        self.cache.close()
        for stream in list(self.streams.open):
            stream.close()

    def respond(self, packet: bytes, udp: bool, client_address: str = "") -> bytes | Deferred[bytes] | None:
        """
        Respond to a message.

        @param client_address: empty if it is unknown.
        @return: the response, or a Deferred of it that does not fail; None if the message gets none.
        """
        started = self.times.seconds()
        question, form = split_query(packet, udp)
        if form is not None:
            entry = self.cache.get(question)
            if entry is not None and entry.watches is not None and (cached := entry.response(question, form)):
                self.cache.entries.hits += 1
                self.times.measure(question, started)
                return packet[:2] + cached
            if udp and self._pending.total >= FLOODING_QUERIES_MAX and self._refuses(question, client_address, entry):
                return None
            if entry is not None:
                self.cache.entries.hits += 1
                return self._respond_to(DNSQuery(packet, question, form, client_address, started), entry)
            if (decoded := decode_question(question)) is not None:
                return self._respond_to(DNSQuery(packet, question, form, client_address, started, decoded), None)
        try:
            return self._respond_to_unusual(packet, udp, client_address, started)
        except Malformed as error:
            return _refuse_malformed(packet, error)

    def _respond_to_unusual(
        self, packet: bytes, udp: bool, client_address: str, started: float
    ) -> bytes | Deferred[bytes] | None:
        """Respond to a message that L{split_query} does not understand. Most of these are refused."""
        message = decode_query(packet)
        if message.response:
            return None
        if not is_supported(message):
            return _refuse_unsupported(message)
        decoded, form = message.questions[0], form_of(message, udp)
        if form.edns is not None and form.edns.version:
            return packet[:2] + encode(refusal(decoded, form, BADVERS))[2:]
        question = encode_question(decoded)
        query = DNSQuery(packet, question, form, client_address, started, decoded)
        return self._respond_to(query, self.cache.get(question))

    def _respond_to(self, query: DNSQuery, entry: CachedQuestion | None) -> bytes | Deferred[bytes]:
        if self._pending.total >= FLOODING_QUERIES_MAX and self._refuses(query.question, query.client_address, entry):
            return _server_failure(query)
        try:
            response = self._look_up(query, entry)
        except Exception:
            return self._on_failure(Failure(), query)
        if isinstance(response, bytes):
            return self._finish(response, query)
        if not query.is_forwarded:
            query.group = group_of(query.question, query.client_address, entry is not None)
            self._pending.add(query.group)
        return response.addBoth(self._on_waited, query)

    def _refuses(self, question: bytes, client_address: str, entry: CachedQuestion | None) -> bool:
        """Return whether too many queries like this one wait, and report it if so."""
        if not question[:-4].lower().endswith(self._catalog_domains):  # it never waits for a server
            return False
        is_full = self._pending.is_full(group_of(question, client_address, entry is not None))
        if is_full:
            self._load.report(DNS, "pending_queries", client_address)
        return is_full

    def _stop_counting(self, query: DNSQuery) -> None:
        if query.group is not None:
            self._pending.remove(query.group)
            query.group = None

    def _on_waited(self, response: bytes | Failure, query: DNSQuery) -> bytes:
        self._stop_counting(query)
        return self._finish(response, query) if isinstance(response, bytes) else self._on_failure(response, query)

    def _finish(self, response: bytes, query: DNSQuery) -> bytes:
        self.times.measure(query.question, query.started)
        return query.packet[:2] + response

    def _on_failure(self, failure: Failure, query: DNSQuery) -> bytes:
        if not failure.check(CancelledError):
            self._log.failure("unhandled error while answering a DNS query", failure)
            self.times.count_failure(failure.value, has_own_token=False)
        return _server_failure(query)

    def _look_up(self, query: DNSQuery, entry: CachedQuestion | None) -> _Response:
        """Read the instances that a query is about, unless they are known, and make its response."""
        subject = self._responder.subject(query.decoded) if entry is None else entry.subject
        if subject.request is None:
            if entry is None and (entry := self._entry_of_address(query, subject)):
                return entry.response(query.question, query.form) or self._make_response(query, subject, None, entry)
            return self._make_response(query, subject, None, entry)
        if entry is not None and entry.instances is not None:
            return self._make_response(query, subject, entry.instances, entry)
        try:
            result = self._reader.read(health_service_nodes, subject.request)
        except TxconsulError:
            return self._make_response(query, subject, Failure(), None)
        if not isinstance(result, ReadResponse):
            return result.addBoth(self._on_instances, query, subject, self._reader)
        may_watch = self._watches and subject.request.datacenter == self._settings.datacenter
        return self._on_instances(result, query, subject, self._reader, may_watch)

    def _entry_of_address(self, query: DNSQuery, subject: DNSSubject) -> CachedQuestion | None:
        """Add the entry of a question whose name contains its answer; None for other questions."""
        address = None if subject.lookup is None else self._responder.encoded_address(query.decoded, subject.lookup)
        if address is None:
            return None
        entry = CachedQuestion(query.question, subject, None, address)
        entry.watches = ()  # no read has made it
        self.cache.put(entry)
        return entry

    def _on_instances(
        self,
        result: ReadResponse[list[CheckServiceNode]] | Failure,
        query: DNSQuery,
        subject: DNSSubject,
        reader: DNSReader,
        may_watch: bool = False,
        weighted: WeightedHosts | None = None,
    ) -> _Response:
        """
        Make the response from the result of a read, with the entry that was made from the same result if there is one.

        @param may_watch: the result is of this agent's present state or cache.
        @param weighted: the hosts of the result, if the query has waited for them.
        """
        if isinstance(result, Failure):
            return self._make_response(query, subject, result, None)
        if reader is not self._reader:  # the settings have changed meanwhile, and so may the request
            return self._make_response(query, subject, result.value, None)
        if not result.value and self._count_if_hidden(result):
            return self._make_response(query, subject, result.value, None)  # not cached, so that each query counts
        if not (result.value or may_watch) and result.view is None:  # no later query could use an entry
            return self._make_response(query, subject, result.value, None)
        assert subject.lookup is not None and subject.request is not None
        entry = self.cache.get(query.question)
        if entry is None or not entry.is_for(result.view):
            if self._weigher is not None and weighted is None and query.decoded.type in ADDRESS_BYTES:
                hosts = self._weigher.hosts(query.decoded, subject.lookup, result.value, result.view)
                if isinstance(hosts, Deferred):  # the result may be outdated by then, so it cannot be watched
                    return hosts.addCallback(partial(self._on_instances, result, query, subject, reader, False))
                weighted = hosts
            addresses = self._responder.addresses(query.decoded, subject.lookup, result.value, weighted)
            entry = CachedQuestion(query.question, subject, result.view, addresses)
            self.cache.put(entry)
        # The agent's cache may return a current view that was made with earlier permissions.
        view = result.view if may_watch and result.cached is None else None
        if view is not None and view.generation.is_current and entry.addresses is not None:
            self.cache.follow_view(entry, view)
        elif may_watch:
            # Weighted hosts are cached with the view, which only a read returns.
            is_weighted = self._weigher is not None and query.decoded.type != SRV
            needed = result.value if entry.addresses is None and not is_weighted else None
            self.cache.watch(entry, ((health_service_nodes.name, subject.request),), needed)
        cached = entry.response(query.question, query.form)
        return cached or self._make_response(query, subject, result.value, entry, result.view)

    def _count_if_hidden(self, empty: ReadResponse[list[CheckServiceNode]]) -> bool:
        """Count a read that has found no instance because of the agent's token. Return whether that may be so."""
        is_hidden = not self._reader.context.token and (empty.hidden or self._hides_all())
        if is_hidden:
            self.times.count_refusal(OWN_TOKEN, "it lacks service:read or node:read for the instances")
        return is_hidden is not False

    def _make_response(
        self,
        query: DNSQuery,
        subject: DNSSubject,
        instances: Instances | Failure | None,
        entry: CachedQuestion | None,
        view: View | None = None,
    ) -> _Response:
        """
        Make a response from records, and keep it if that is possible.

        @param instances: the result of the subject's request, if it has one.
        @param view: of that result.
        """
        edns = query.form.edns
        subnet = edns.subnet() if edns is not None and edns.options else ""
        known_lookup = None if instances is None or subject.lookup is None else (subject.lookup, instances, view)
        lookups = Lookups(self._reader, subnet or query.client_address, known_lookup)
        response = _result_of(self._answer(query, subject, lookups))
        if isinstance(response, Deferred) or not lookups.is_cacheable:
            return response
        if subject.request is None and self._watches:
            if entry is None:
                entry = CachedQuestion(query.question, subject)
                self.cache.put(entry)
            may_cache = self.cache.watch(entry, lookups.reads)
        elif entry is not None and entry.watches is not None:
            may_cache = self.cache.watch(entry, lookups.reads)
        else:  # each query repeats the read of the instances, but no other; and it may as well shuffle them
            may_cache = not lookups.reads and not lookups.is_random
        if may_cache and entry is not None:
            self.cache.add_response(entry, query, response, lookups.is_random)
        return response

    async def _answer(self, query: DNSQuery, subject: DNSSubject, lookups: Lookups) -> bytes:
        responder, recursor = self._responder, self.recursor
        reply = await responder.answer(query.decoded, query.form, subject, lookups)
        if reply.forward and recursor is not None:
            lookups.is_cacheable = False
            query.is_forwarded = True
            self._stop_counting(query)  # the recursor has its own bounds, which a silent zone cannot use up
            forwarded = await recursor.forward(query.packet, query.decoded, query.form.udp)
            if forwarded is not None and not (reply.name_exists and read_rcode(forwarded) == NXDOMAIN):
                return forwarded[2:]
        return responder.encode(reply.message, query.form)[2:]


def _result_of[T](coroutine: Coroutine[Deferred[Any], Any, T], awaited: object = None) -> T | Deferred[T]:
    """
    Run a coroutine. The result is a Deferred only if it has to wait.

    @param awaited: the result or failure that it has waited for.
    """
    try:
        error = awaited.value if isinstance(awaited, Failure) else None
        waiting = coroutine.send(awaited) if error is None else coroutine.throw(error)
    except StopIteration as end:
        result: T = end.value
        return result
    return waiting.addBoth(partial(_result_of, coroutine))


def _server_failure(query: DNSQuery) -> bytes:
    return query.packet[:2] + encode(refusal(query.decoded, query.form, SERVFAIL))[2:]


def _refuse_unsupported(query: Message) -> bytes:
    is_query = query.opcode == 0
    response = Message(
        id=query.id,
        response=True,
        opcode=query.opcode,
        recursion_desired=is_query and query.recursion_desired,
        checking_disabled=is_query and query.checking_disabled,
        rcode=FORMERR if is_query else NOTIMP,
        questions=query.questions[:1],
    )
    return encode(response)


def _refuse_malformed(packet: bytes, error: Malformed) -> bytes | None:
    id = read_id(packet)
    if id is None or packet[2] & _QR:
        return None
    _log.debug("malformed DNS query: {error}", error=error)
    return encode(Message(id=id, response=True, rcode=FORMERR))


class _UDPProtocol(DatagramProtocol):
    """The UDP protocol for one address."""

    noisy = False

    def __init__(self, server: DNSServer) -> None:
        self._respond = server.respond

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        response = self._respond(datagram, True, addr[0])
        if isinstance(response, bytes):
            self.transport.write(response, addr)  # type: ignore[union-attr]
        elif response is not None:
            response.addCallback(self._send, addr)

    def _send(self, response: bytes, addr: tuple[str, int]) -> None:
        if self.transport is not None:
            self.transport.write(response, addr)


@implementer(IHalfCloseableProtocol, IPushProducer)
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
        self._queries = 0  # of this turn
        self._unanswered = 0
        self._is_half_closed = False
        self._is_congested = False

    def dataReceived(self, data: bytes) -> None:
        self._queries = 0
        super().dataReceived(data)

    def pauseProducing(self) -> None:
        """See L{IPushProducer}: the client does not read."""
        self._is_congested = True
        super().pauseProducing()

    def resumeProducing(self) -> None:
        self._is_congested = False
        self._continue()

    def _continue(self) -> None:
        if self._is_open and self.paused and not self._is_congested:
            super().resumeProducing()
            self._close_if_done()

    def readConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}: the client has sent all its queries, and still gets their responses."""
        self._is_half_closed = True
        self._close_if_done()

    def writeConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}."""

    def _close_if_done(self) -> None:
        if self._is_half_closed and not self._unanswered and not self.paused:
            self.close()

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
        self._queries += 1
        if self._queries == TURN_QUERIES_MAX:
            super().pauseProducing()
            self.callLater(0, self._continue)
        response = self._factory.server.respond(string, False, self._client_address)
        if isinstance(response, bytes):
            self.sendString(response)
        elif response is not None:
            self._unanswered += 1
            response.addCallback(self._send)

    def _send(self, answer: bytes) -> None:
        self._unanswered -= 1
        if self._is_open:
            self.sendString(answer)
            if self._is_half_closed:
                self.callLater(0, self._close_if_done)  # further queries may be in the buffer now

    def timeoutConnection(self) -> None:
        if self._is_open:
            self.close()
        else:  # the client does not read its last responses
            self.transport.abortConnection()

    def close(self) -> None:
        """Close the connection."""
        if self._is_open:
            self._is_open = False
            self.transport.unregisterProducer()
            if self._is_congested:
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
