"""
Forwards queries to other DNS servers, in their order, and resolves host names with them.

A server that responds to nothing, not even to probes, is I{silent}. It still gets each query in its turn, but the next
server is asked after a moment. So its first response puts it back in its place.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from math import inf
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater

from txconsul.api.dns.exchanges import TIMED_OUT, Exchange, Exchanges, Nameserver, Received
from txconsul.api.dns.message import AAAA, CNAME, NOERROR, NXDOMAIN, A, Message, Question, ResourceRecord, encode
from txconsul.api.dns.settings import DNSSettings
from txconsul.interfaces import INetwork
from txconsul.language.dns_names import Name, lower_name
from txconsul.metrics.entrances import Entrance
from txconsul.records.operator.entrances import FAULT, LIMIT, RECURSORS
from txconsul.system.throttled_log import ThrottledLog

#: Queries that wait at the same time, by UDP and by TCP, where each needs a socket. One more ends the oldest, so names
#: that get no response do not keep others out.
RECURSOR_QUERIES_MAX, RECURSOR_TCP_QUERIES_MAX = 4096, 512
#: Waiting queries with the same question. More are refused, and so are those that follow a displaced one while others
#: still wait. This ends loops between servers.
SAME_QUESTIONS_MAX = 1024
#: Seconds that a query waits for a silent server, if a later one is not silent.
SILENT_WAIT_SECONDS = 0.2
#: So many queries for which a server was skipped stay open until their timeout, since a late response ends its silence.
SKIPPED_OPEN_MAX = 64
#: A server counts as silent after a failed probe for these seconds, and the time that the next probe needs.
SILENT_SECONDS = 3.0
#: Seconds that an answer waits for AAAA records after the response for A: if it has an IPv4 address, and if not.
AAAA_SECONDS, ONLY_AAAA_SECONDS = 0.1, 0.5
#: So many host names of an answer are sent at once, and the next ones after these seconds. This keeps turns short.
BATCH_NAMES, BATCH_SECONDS = 16, 0.01
#: The most seconds that the doctor's probe waits, and those for which a response makes it unnecessary.
PROBE_SECONDS, EVIDENCE_SECONDS = 2.0, 3.0
#: Any response to it shows that a server runs. No such name can exist (RFC 6761 6.4).
_PROBE = Question((b"txconsul-probe", b"invalid"), A)
#: An error in a response may be the fault of its name. Errors count if so many names get one, and no query succeeds.
_FAILED_NAMES_MIN = 3
#: The reasons of exchanges that are ended early: the server is silent, the room is needed, or the result is not.
_SKIPPED, _DISPLACED, _NOT_NEEDED = "skipped", "displaced", "not needed"


def _follow_chain(name: Name, answers: Sequence[ResourceRecord], kinds: Sequence[int]) -> list[ResourceRecord]:
    """The CNAME records that lead from a name, in their order, and then the records of these types at their end."""
    aliases = {lower_name(record.name): record for record in reversed(answers) if record.type == CNAME}
    chain = []
    name = lower_name(name)
    while (alias := aliases.pop(name, None)) is not None:
        chain.append(alias)
        name = lower_name(alias.data[0])  # type: ignore[arg-type]
    typed_records = [record for record in answers if record.type in kinds and record.type != CNAME]
    return chain + [record for record in typed_records if lower_name(record.name) == name]


class _Upstream:
    """
    What is known about one server over one transport, since a firewall may drop only UDP or only TCP.

    @ivar responses: how many it has sent.
    @ivar answered: the last question for which it had a result.
    @ivar skipped: the open exchanges for which no query waits any more.
    @ivar is_reported: whether its present silence is in the log.
    """

    def __init__(self, address: Nameserver, udp: bool) -> None:
        self.address = address
        self.udp = udp
        self.responses = 0
        self.answered = _PROBE
        self.silent_until = -inf
        self.skipped: set[Exchange] = set()
        self.is_probed = False
        self.is_reported = False

    def __str__(self) -> str:
        return f"{self.address[0]}:{self.address[1]} ({'UDP' if self.udp else 'TCP'})"

    def describe(self, reason: str) -> str:
        """Return the text of an error for the doctor."""
        return f"no response from {self.address[0]} port {self.address[1]} ({reason})"


class _Forwarding:
    """
    A query on its way through the servers.

    @ivar key: the question in lower case.
    @ivar exchange: with the present server.
    @ivar stopped: the reason why it must not go on; empty if there is none.
    """

    def __init__(self, question: Question) -> None:
        self.question = question
        self.key = Question(lower_name(question.name), question.type)
        self.exchange: Exchange | None = None
        self.stopped = ""
        self._timer: IDelayedCall | None = None

    def stop(self, reason: str = _NOT_NEEDED) -> None:
        """End the query without a response, unless it has ended."""
        self.stopped = reason
        timer, self._timer = self._timer, None
        if timer is not None and timer.active():
            timer.cancel()
        if self.exchange is not None:
            self.exchange.end(reason)

    def stop_in(self, clock: IReactorTime, seconds: float) -> None:
        """Stop the query later."""
        if not self.stopped:
            self._timer = clock.callLater(seconds, self.stop)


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
        self._clock: IReactorTime = network.clock
        self._exchanges = Exchanges(network, rng)
        #: The servers, and the waiting queries from the oldest, by whether the transport is UDP.
        self._servers = {udp: [_Upstream(address, udp) for address in settings.recursors] for udp in (True, False)}
        self._waiting: dict[bool, OrderedDict[_Forwarding, None]] = {True: OrderedDict(), False: OrderedDict()}
        #: The number of waiting queries for each question, and the questions of which one has been displaced.
        self._questions: dict[Question, int] = {}
        self._displaced: set[Question] = set()
        self._timeout = settings.recursor_timeout
        self._random = settings.recursor_random
        self._rng = rng
        self._log = ThrottledLog(network.clock, "txconsul.dns")

    async def forward(self, packet: bytes, question: Question, udp: bool) -> bytes | None:
        """
        Forward a query to one server after the other.

        @param packet: the query as it was received.
        @param udp: whether it was received, and is forwarded, over UDP or TCP.
        @return: the first response with NOERROR or NXDOMAIN; None if there is none.
        """
        response = await self._forward(packet, _Forwarding(question), udp)
        return None if response is None else packet[:2] + response[0][2:]

    # ---- host names ----

    async def resolve(self, names: Sequence[Name], kinds: Sequence[int]) -> dict[Name, list[ResourceRecord]]:
        """
        Resolve host names together.

        @param kinds: one query type, or A and AAAA.
        @return: for each name its CNAME chain, and the records at its end; none if it cannot be resolved.
        """
        started: dict[Name, Deferred[list[ResourceRecord]]] = {}
        for number, name in enumerate(dict.fromkeys(names)):
            if number and not number % BATCH_NAMES:
                await deferLater(self._clock, BATCH_SECONDS)
            started[name] = Deferred.fromCoroutine(self._look_up(name, kinds))
        return {name: _follow_chain(name, await answers, kinds) for name, answers in started.items()}

    async def _look_up(self, name: Name, kinds: Sequence[int]) -> list[ResourceRecord]:
        """Return the answers for a name. Some networks drop queries for AAAA, so the response for A limits the wait."""
        if AAAA not in kinds:
            return await self._query_answers(_Forwarding(Question(name, kinds[0])))
        a_query, aaaa_query = _Forwarding(Question(name, A)), _Forwarding(Question(name, AAAA))

        def limit_wait(answers: list[ResourceRecord]) -> list[ResourceRecord]:
            has_address = A in kinds and any(record.type == A for record in answers)
            aaaa_query.stop_in(self._clock, AAAA_SECONDS if has_address else ONLY_AAAA_SECONDS)
            return answers

        answers_for_a = Deferred.fromCoroutine(self._query_answers(a_query)).addCallback(limit_wait)
        answers = await self._query_answers(aaaa_query)
        aaaa_query.stop()
        if A not in kinds:
            a_query.stop()
        return await answers_for_a + answers

    async def _query_answers(self, query: _Forwarding) -> list[ResourceRecord]:
        """Return the answer section of the response, over TCP if it does not fit into a datagram."""
        packet = encode(Message(recursion_desired=True, questions=[query.question]))
        response = await self._forward(packet, query, True)
        if response is not None and response[1].truncated:
            response = await self._forward(packet, query, False) or response
        return [] if response is None else response[1].answer

    # ---- one query ----

    async def _forward(self, packet: bytes, query: _Forwarding, udp: bool) -> Received | None:
        """Forward a query, unless too many wait for the same question. If too many wait overall, end the oldest."""
        key, waiting = query.key, self._waiting[udp]
        if self._questions.get(key, 0) >= SAME_QUESTIONS_MAX or key in self._displaced:
            self._count_limit(len(waiting))
            return None
        self._questions[key] = self._questions.get(key, 0) + 1
        waiting[query] = None
        try:
            if len(waiting) > (RECURSOR_QUERIES_MAX if udp else RECURSOR_TCP_QUERIES_MAX):
                oldest, _ = waiting.popitem(last=False)
                self._count_limit(len(waiting))
                self._displaced.add(oldest.key)
                oldest.stop(_DISPLACED)
            return await self._ask_in_order(packet, query, udp)
        finally:
            waiting.pop(query, None)
            if remaining := self._questions.pop(key) - 1:
                self._questions[key] = remaining
            else:
                self._displaced.discard(key)

    async def _ask_in_order(self, packet: bytes, query: _Forwarding, udp: bool) -> Received | None:
        servers = [*self._servers[udp]]
        if self._random:
            self._rng.shuffle(servers)
        errors, codes = [], []
        for position, server in enumerate(servers, 1):
            if query.stopped:
                break
            result = await self._ask(packet, query, server, servers[position:])
            if isinstance(result, str):
                errors.append(server.describe(result))
            elif result[1].rcode in (NOERROR, NXDOMAIN):
                self._failed_names.clear()
                self._count()
                return result
            else:
                codes.append(result[1].rcode)
        if query.stopped:
            return None
        if not codes:
            self._count(FAULT, "; ".join(errors))
        elif len(self._failed_names) < _FAILED_NAMES_MIN:
            self._failed_names.add(lower_name(query.question.name))
            self._count()
        else:
            self._count(FAULT, f"the response code is {codes[-1]}, for different names")
        return None

    async def _ask(
        self, packet: bytes, query: _Forwarding, server: _Upstream, later: Sequence[_Upstream]
    ) -> Received | str:
        """Return the response of a server, or why there is none. @param later: the servers that follow it."""
        responses_before = server.responses
        query.exchange = exchange = self._send(packet, query.question, server, self._timeout)
        if self._is_silent(server):
            self._start_probe(server)
            result = await self._wait_briefly(exchange, server, later)
        else:
            result = await exchange.result
        query.exchange = None
        if isinstance(result, str):
            if result not in (_SKIPPED, _DISPLACED, _NOT_NEEDED):
                host, port = server.address
                self._log.info(
                    server.address, "recursor {host}:{port} failed: {error}", host=host, port=port, error=result
                )
            if result in (TIMED_OUT, _DISPLACED) and server.responses == responses_before:
                self._start_probe(server)
        return result

    def _send(self, packet: bytes, question: Question, server: _Upstream, seconds: float) -> Exchange:
        exchange = self._exchanges.start(packet, question, server.address, server.udp, seconds)
        exchange.result.addCallback(self._note_result, server)
        return exchange

    def _note_result(self, result: Received | str, server: _Upstream) -> Received | str:
        if not isinstance(result, str):
            self._responded_at = self._clock.seconds()
            server.responses += 1
            server.silent_until = -inf
            if result[1].rcode in (NOERROR, NXDOMAIN) and result[1].questions[0] != _PROBE:
                server.answered = result[1].questions[0]
            if server.is_reported:
                server.is_reported = False
                self._log.info(server, "recursor {server} responds again", server=str(server))
        return result

    def _count(self, cause: str = "", error: str = "") -> None:
        self._entrance.requests += 1
        self._entrance.failed(cause, error)

    def _count_limit(self, count: int) -> None:
        self._log.warn("busy", "too many queries to recursors: count={count}", count=count)
        self._count(LIMIT, f"{count} queries wait for a response")

    # ---- silent servers ----

    def _is_silent(self, server: _Upstream) -> bool:
        return self._clock.seconds() < server.silent_until

    def _wait_briefly(
        self, exchange: Exchange, server: _Upstream, later: Sequence[_Upstream]
    ) -> Deferred[Received | str]:
        """Return an exchange's result. Skip its server if, after a short wait, it is silent and a later one is not."""
        outcome: Deferred[Received | str] = Deferred()

        def skip() -> None:
            if not self._is_silent(server) or all(map(self._is_silent, later)):
                return
            self._report_silence(server)
            if len(server.skipped) < SKIPPED_OPEN_MAX:
                server.skipped.add(exchange)
                outcome.callback(_SKIPPED)
            else:
                exchange.end(_SKIPPED)

        def finish(result: Received | str) -> None:
            server.skipped.discard(exchange)
            if timer.active():
                timer.cancel()
            if not outcome.called:
                outcome.callback(result)

        timer = self._clock.callLater(SILENT_WAIT_SECONDS, skip)
        exchange.result.addCallback(finish)
        return outcome

    def _report_silence(self, server: _Upstream) -> None:
        if not server.is_reported:
            server.is_reported = True
            text = "recursor {server} responds to no query and no probe: it is skipped until it responds"
            self._log.warn(server, text, server=str(server))

    def _start_probe(self, server: _Upstream) -> None:
        if not server.is_probed and len(self._servers[server.udp]) > 1:
            server.is_probed = True
            Deferred.fromCoroutine(self._probe_silence(server))

    async def _probe_silence(self, server: _Upstream) -> None:
        """
        Find out whether a server is silent, or only has no response for some names. It needs no other server for these
        queries: one does not ask for recursion, and the other is the last that it has answered.
        """
        responses_before = server.responses
        probes = [
            self._send(
                encode(Message(recursion_desired=recurse, questions=[question])), question, server, self._timeout
            )
            for question, recurse in ((_PROBE, False), (server.answered, True))
        ]
        results = [await probe.result for probe in probes]
        server.is_probed = False
        if TIMED_OUT in results and server.responses == responses_before:
            server.silent_until = self._clock.seconds() + SILENT_SECONDS + self._timeout

    async def probe(self) -> str:
        """Return the errors of the servers if none responds. Each gets two queries, since one may be lost."""
        if self._clock.seconds() - self._responded_at <= EVIDENCE_SECONDS:
            return ""
        packet, seconds = encode(Message(recursion_desired=True, questions=[_PROBE])), min(self._timeout, PROBE_SECONDS)
        errors = []
        for server, probe in [(one, self._send(packet, _PROBE, one, seconds)) for one in self._servers[True] * 2]:
            if not isinstance(result := await probe.result, str):
                return ""
            errors.append(server.describe(result))
        return "; ".join(dict.fromkeys(errors))
