"""Recursors that are down, slow or silent for some queries, and the bounds of waiting queries."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.logger import LogLevel, formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.api.dns.asking import Asking, question
from txconsul.api.dns import catalog_lookups, exchanges, pending_queries, recursor, server
from txconsul.api.dns.message import (
    AAAA,
    CNAME,
    NOERROR,
    SERVFAIL,
    A,
    Message,
    Question,
    ResourceRecord,
    decode,
    encode,
)

FIRST, SECOND = ("192.0.2.1", 53), ("192.0.2.2", 53)
#: The seconds after which a recursor responds to a question; None for never.
Delay = Callable[[Question], float | None]


def never(asked: Question) -> None:
    """Respond to nothing."""


def only_corp(seconds: float) -> Delay:
    """Respond only for names in C{corp}."""
    return lambda asked: seconds if asked.name[-1] == b"corp" else None


class _RecursorsTestCase(SynchronousTestCase):
    """Two recursors. The addresses in the responses of each end with its number."""

    def setUp(self) -> None:
        self.asking = Asking(recursors=(FIRST, SECOND))
        self.network, self.clock = self.asking.network, self.asking.served.clock
        self.delays: dict[tuple[str, int], Delay] = {FIRST: lambda _: 0.0, SECOND: lambda _: 0.0}

    def advance(self, seconds: float) -> None:
        """Let time pass, while the recursors respond."""
        for _ in range(round(seconds / 0.05)):
            while self.network.sent:
                packet, address = self.network.sent.pop(0)
                message = decode(packet)
                if (delay := self.delays[address](message.questions[0])) is not None:
                    self.clock.callLater(delay, self.respond, message, address)
            self.clock.advance(0.05)

    def respond(self, message: Message, address: tuple[str, int]) -> None:
        """Send a recursor's response."""
        asked = message.questions[0]
        data = bytes(15 if asked.type == AAAA else 3) + bytes([int(address[0][-1])])
        message.response, message.answer = True, [ResourceRecord(asked.name, asked.type, 9, (data,))]
        packet = encode(message)
        for receiver in [*self.network.places]:
            receiver.datagramReceived(packet, address)

    def ask(self, name: str, seconds: float, kind: str = "A", **more: Any) -> Message:
        """Return the response, which must come within these seconds."""
        got = self.asking.send(question(name, kind, **more))
        self.advance(seconds)
        self.assertEqual(len(got), 1, "no response in time")
        return decode(got[0])

    def answered_by(self, name: str, seconds: float) -> int:
        """Return the number of the recursor that answers."""
        return self.ask(name, seconds).answer[0].data[0][-1]  # type: ignore[return-value]


class SkippingTests(_RecursorsTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.warnings: list[str] = []

        def observe(event: Any) -> None:
            if event["log_level"] == LogLevel.warn:
                self.warnings.append(formatEvent(event))

        globalLogPublisher.addObserver(observe)
        self.addCleanup(globalLogPublisher.removeObserver, observe)

    def silence_first(self) -> None:
        """Let a query and the probes fail."""
        self.delays[FIRST] = never
        self.assertEqual(self.answered_by("a.example", 4.2), 2)

    def test_down(self) -> None:
        """A recursor that responds to nothing is skipped for as long as queries come, with one line in the log."""
        self.silence_first()
        for _ in range(30):
            self.assertEqual(self.answered_by("a.example", 0.4), 2)
        self.assertEqual(len(self.warnings), 1)
        self.assertIn("192.0.2.1:53 (UDP) responds to no query and no probe", self.warnings[0])

    def test_back(self) -> None:
        """
        A skipped recursor that responds to probes again is waited for, so its slow response to the next query is used.
        """
        self.silence_first()
        self.delays[FIRST] = lambda asked: 1.0 if asked.name[-1] == b"corp" else 0.0
        self.assertEqual(self.answered_by("db.corp", 1.2), 1)

    def test_oldEvidence(self) -> None:
        """
        After five seconds without queries, no probes are sent, and a skipped recursor gets its whole timeout again.
        """
        self.silence_first()
        self.clock.advance(5.0)
        self.assertEqual((self.network.sent, self.network.places), ([], []))
        self.delays[FIRST] = only_corp(1.0)
        self.assertEqual(self.answered_by("db.corp", 1.2), 1)

    def test_silentZone(self) -> None:
        """A recursor is not skipped because all recent queries were for a silent zone."""
        self.delays[FIRST] = lambda asked: {b"example": None, b"corp": 1.0}.get(asked.name[-1], 1.5)
        self.assertEqual(self.answered_by("a.example", 4.2), 2)
        self.assertEqual((self.answered_by("db.corp", 1.2), self.warnings), (1, []))

    def test_onlyInternalNames(self) -> None:
        """A recursor that responds only for its own zone is not skipped: the probe repeats a name of that zone."""
        self.delays[FIRST] = only_corp(0.5)
        self.assertEqual(self.answered_by("db.corp", 0.7), 1)
        self.assertEqual(self.answered_by("a.example", 4.2), 2)
        self.assertEqual((self.answered_by("web.corp", 0.7), self.warnings), (1, []))

    def test_firstInternalName(self) -> None:
        """
        A recursor only for its own zone answers the first name of that zone, although no probe has had a response.
        """
        self.silence_first()
        self.delays[FIRST] = only_corp(0.1)
        self.assertEqual(self.answered_by("db.corp", 0.3), 1)

    def test_lateResponse(self) -> None:
        """A response that comes after the recursor was skipped puts it back in its place."""
        self.silence_first()
        self.delays[FIRST] = only_corp(0.5)
        self.assertEqual([self.answered_by("db.corp", 0.7) for _ in range(2)], [2, 1])

    def test_fewStayOpen(self) -> None:
        """At most C{SKIPPED_OPEN_MAX} queries to a skipped recursor keep their sockets open, besides the two probes."""
        self.patch(recursor, "SKIPPED_OPEN_MAX", 3)
        self.silence_first()
        sent = [self.asking.send(question(f"{number}.example")) for number in range(10)]
        self.advance(0.4)
        self.assertEqual((all(sent), len(self.network.places)), (True, 3 + 2))

    def test_allSilent(self) -> None:
        """If both recursors were silent, the first is not skipped, and its slow response to the next query is used."""
        self.delays = {FIRST: never, SECOND: never}
        self.assertEqual(self.ask("a.example", 6.3).rcode, SERVFAIL)
        self.delays[FIRST] = only_corp(1.0)
        self.assertEqual(self.answered_by("db.corp", 1.2), 1)

    def test_otherTransport(self) -> None:
        """Silence over UDP does not shorten the wait over TCP."""
        self.silence_first()
        self.asking.send(question("db.corp"), udp=False)
        self.advance(1.0)
        self.assertEqual([description for description, _ in self.network.connections], ["tcp:192.0.2.1:53"])


class BoundTests(_RecursorsTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.delays = {FIRST: only_corp(0.0), SECOND: never}

    def codes(self, sent: list[list[bytes]]) -> list[int | None]:
        """Return the response code of each query so far."""
        return [decode(got[0]).rcode if got else None for got in sent]

    def test_silentZone(self) -> None:
        """
        At C{RECURSOR_QUERIES_MAX} pending queries, each new one makes the oldest fail, so another name is still
        answered.
        """
        self.patch(recursor, "RECURSOR_QUERIES_MAX", 4)
        self.patch(server, "FLOODING_QUERIES_MAX", 2)
        self.patch(pending_queries, "GROUP_QUERIES_MAX", 2)
        sent = [self.asking.send(question(f"{number}.example")) for number in range(5)]
        self.assertEqual(self.answered_by("db.corp", 0.05), 1)
        self.assertEqual(self.codes(sent), [SERVFAIL, SERVFAIL, None, None, None])

    def test_silentServers(self) -> None:
        """
        If too many queries wait for the catalog, further ones get SERVFAIL, but queries for the recursors are still
        answered.
        """
        self.patch(server, "FLOODING_QUERIES_MAX", 2)
        self.patch(pending_queries, "GROUP_QUERIES_MAX", 2)
        self.patch(catalog_lookups.DNSReader, "read", lambda *_: Deferred())
        questions = [question("1.0.0.10.in-addr.ARPA", "PTR"), question("Consul", "SOA")] * 2
        sent = [self.asking.send(packet, udp=False) for packet in questions]
        self.assertEqual(self.codes(sent), [None, None, SERVFAIL, SERVFAIL])
        self.assertEqual(self.answered_by("db.corp", 0.05), 1)

    def test_tcp(self) -> None:
        """
        At the limit of forwarded TCP queries, the oldest gets SERVFAIL, closes its connection, and tries no other
        recursor.
        """
        self.patch(recursor, "RECURSOR_TCP_QUERIES_MAX", 2)
        sent = [self.asking.send(question(f"{number}.example"), udp=False) for number in range(3)]
        self.assertEqual(self.codes(sent), [SERVFAIL, None, None])
        self.assertTrue(self.network.connections[0][1].transport.disconnecting)
        self.assertEqual({description for description, _ in self.network.connections}, {"tcp:192.0.2.1:53"})

    def test_loop(self) -> None:
        """
        A question that is already pending C{SAME_QUESTIONS_MAX} times gets SERVFAIL, and is answered again once those
        have ended.
        """
        self.patch(recursor, "SAME_QUESTIONS_MAX", 2)
        sent = [self.asking.send(question(name)) for name in ("db.corp", "DB.corp", "db.corp")]
        self.assertEqual(self.codes(sent), [None, None, SERVFAIL])
        self.advance(0.05)
        self.assertEqual(self.answered_by("db.corp", 0.05), 1)

    def test_loopsOfSeveralNames(self) -> None:
        """
        At the limit of pending queries, a new name makes the oldest query fail, but a name that is already pending
        fails itself.
        """
        self.patch(recursor, "RECURSOR_QUERIES_MAX", 4)
        sent = [self.asking.send(question(f"{name}.corp")) for name in "ababca"]
        self.assertEqual(self.codes(sent), [SERVFAIL, None, None, None, None, SERVFAIL])
        self.advance(0.05)
        self.assertEqual(self.answered_by("a.corp", 0.05), 1)

    def test_sharedSockets(self) -> None:
        """Many queries share a bounded number of sockets, and each gets its own response."""
        for name, value in (("OWN_SOCKETS_MAX", 2), ("SOCKET_QUERIES_MAX", 3), ("SOCKETS_MAX", 4)):
            self.patch(exchanges, name, value)
        sent, sockets = [], []
        for number in range(12):
            sent.append(self.asking.send(question(f"{number}.corp")))
            sockets.append(len(self.network.places))
        self.assertEqual(sockets, [1, 2, 2, 2, 3, 3, 3, 4, 4, 4, 4, 4])
        self.advance(0.05)
        self.assertEqual([int(decode(*got).answer[0].name[0]) for got in sent], [*range(12)])
        self.assertEqual(self.network.places, [])


class HostNameTests(_RecursorsTestCase):
    def register(self, count: int, service: str = "db") -> None:
        """Add instances whose nodes have host names."""
        for number in range(count):
            self.asking.service(f"n{number}", f"h{number}.example", service)

    def types(self, records: list[ResourceRecord]) -> list[int]:
        """Return the types of the records of addresses and aliases."""
        return [record.type for record in records if record.type in (A, AAAA, CNAME)]

    def test_together(self) -> None:
        """The names of SRV and NS records take one round trip, also behind an alias of this domain."""
        self.delays[FIRST] = lambda _: 1.0
        self.register(3, "consul")
        for number in range(3):
            self.asking.service(f"m{number}", "10.0.0.1", "front", address=f"n{number}.node.consul")
        for name, kind, types in (
            ("consul.service.consul", "SRV", [A, AAAA]),
            ("front.service.consul", "SRV", [CNAME, A, AAAA]),
            ("consul", "NS", [CNAME, A, AAAA]),
        ):
            self.assertEqual(self.types(self.ask(name, 1.1, kind, size=4096).additional), types * 3)

    def test_batches(self) -> None:
        """One turn sends only some of many names, and the rest do not wait for their responses."""
        self.delays[FIRST] = lambda _: 1.0
        self.register(20)
        got = self.asking.send(question("db.service.consul", "SRV", 4096))
        self.assertEqual(len(self.network.sent), 2 * recursor.BATCH_NAMES)
        self.advance(1.2)
        self.assertEqual(self.types(decode(*got).additional), [A, AAAA] * 20)

    def test_droppedAAAA(self) -> None:
        """Without a response for AAAA, the answer comes soon after that for A, and no socket stays open."""
        self.delays[FIRST] = self.delays[SECOND] = lambda asked: None if asked.type == AAAA else 0.0
        self.register(3)
        self.assertEqual(self.types(self.ask("db.service.consul", 0.2, "SRV").additional), [A] * 3)
        message = self.ask("db.service.consul", 0.6, "AAAA")
        self.assertEqual((message.rcode, self.types(message.answer), self.network.places), (NOERROR, [CNAME], []))

    def test_lateAAAA(self) -> None:
        """A response for AAAA that comes a little later counts."""
        self.register(1)
        self.delays[FIRST] = lambda asked: 0.1 if asked.type == AAAA else 0.0
        self.assertEqual(self.types(self.ask("db.service.consul", 0.2, "SRV").additional), [A, AAAA])
        self.delays[FIRST] = lambda asked: 0.4 if asked.type == AAAA else 0.0
        self.assertEqual(self.types(self.ask("db.service.consul", 0.5, "AAAA").answer), [CNAME, AAAA])

    def test_droppedA(self) -> None:
        """A query for AAAA does not wait for the response for A."""
        self.register(1)
        self.delays[FIRST] = lambda asked: 0.0 if asked.type == AAAA else None
        self.assertEqual(self.types(self.ask("db.service.consul", 0.05, "AAAA").answer), [CNAME, AAAA])
        self.assertEqual(self.network.places, [])
