"""Whole messages: cached, shortened, refused and forwarded ones."""

from collections import Counter
from random import Random
from typing import Any

from twisted.internet.defer import maybeDeferred
from twisted.internet.interfaces import IHalfCloseableProtocol
from twisted.internet.testing import StringTransportWithDisconnection
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.dns.asking import Asking, FakePlace, many, question, show
from txconsul.api.dns.catalog_lookups import STALE_SECONDS
from txconsul.api.dns.message import (
    BADVERS,
    FORMERR,
    NOERROR,
    NOTIMP,
    NXDOMAIN,
    OPT,
    REFUSED,
    SERVFAIL,
    A,
    Message,
    ResourceRecord,
    decode,
    encode,
)
from txconsul.api.dns.server import CONNECTIONS_MAX, IDLE_SECONDS
from txconsul.errors import NoLeader


class TrimmingTests(SynchronousTestCase):
    """The size of UDP answers."""

    def test_small(self) -> None:
        """
        Without EDNS, a UDP response has three of 40 instances and only their additional records. A TCP response has all
        40.
        """
        asking = many(40)
        message = asking.ask("many.service.consul")
        self.assertEqual((len(message.answer), message.truncated), (3, False))
        message = asking.ask("many.service.consul", "SRV")
        self.assertEqual((len(message.answer), len(message.additional)), (3, 3))
        targets = {one.data[1] for one in message.answer}
        self.assertEqual({one.name for one in message.additional}, targets)
        self.assertEqual(len(asking.ask("many.service.consul", udp=False).answer), 40)

    def test_limits(self) -> None:
        """
        C{udp_answer_limit} changes the limit, up to eight. C{enable_truncate} marks shortened answers as truncated.
        """
        message = many(40, udp_answer_limit=5, enable_truncate=True).ask("many.service.consul")
        self.assertEqual((len(message.answer), message.truncated), (5, True))
        self.assertEqual(len(many(40, udp_answer_limit=99).ask("many.service.consul").answer), 8)
        message = many(3, enable_truncate=True).ask("many.service.consul")
        self.assertEqual((len(message.answer), message.truncated), (3, False))

    def test_sizes(self) -> None:
        """With EDNS, the answer has as many records as fit into its size."""
        asking = many(300)
        counts = []
        for size in (0, 512, 513, 600, 1232, 4096, 65535):
            message = asking.ask("many.service.consul", size=size)
            self.assertLessEqual(len(asking.bytes), max(size, 512))
            self.assertIsNotNone(message.edns())
            counts.append(len(message.answer))
        self.assertEqual(counts, [3, 3, 29, 34, 74, 253, 300])

    def test_everySize(self) -> None:
        """No answer exceeds the client's size, compressed or not."""
        for compression in (False, True):
            asking = many(30, disable_compression=compression)
            for size in range(512, 1500, 37):
                for kind in ("A", "SRV"):
                    asking.ask("many.service.consul", kind, size=size)
                    self.assertLessEqual(len(asking.bytes), size)

    @slow
    def test_tcp(self) -> None:
        """A TCP answer has up to 64 KiB."""
        asking = many(1500, enable_truncate=True)
        message = asking.ask("many.service.consul", "SRV", udp=False)
        self.assertLess(len(asking.bytes), 65536)
        self.assertEqual(len(message.answer), 1024)

    def test_oneTooLarge(self) -> None:
        """
        A single answer loses additional records that do not fit. If it is too large itself, the message is truncated.
        """
        asking = Asking()
        asking.register("n1", "10.0.0.1", node_meta={f"key{number}": "v" * 100 for number in range(9)})
        message = asking.ask("n1.node.consul")
        self.assertLessEqual(len(asking.bytes), 512)
        self.assertEqual(len(message.answer), 1)
        asking.register("n2", "10.0.0.1", node_meta={"key": "v" * 600})
        message = asking.ask("n2.node.consul", "TXT")
        self.assertEqual((message.answer, message.truncated), ([], True))
        self.assertEqual(len(asking.ask("n2.node.consul", "TXT", udp=False).answer), 1)

    def test_uncompressed(self) -> None:
        """Without compression, names are whole."""
        asking = many(2, disable_compression=True)
        asking.ask("many.service.consul")
        self.assertEqual(asking.bytes.count(b"\4many\7service\6consul\0"), 3)


class KeepingTests(SynchronousTestCase):
    """Kept answers."""

    def test_followsTheCatalog(self) -> None:
        """A cached answer is used until its data changes."""
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web")
        for _ in range(3):
            self.assertEqual(len(asking.answers("web.service.consul")), 1)
        asked = asking.served.door.asked["Health.ServiceNodes"]
        self.assertEqual(asked, 1)
        asking.service("n2", "10.0.0.2", "other")
        asking.ask("web.service.consul")
        self.assertEqual(asking.served.door.asked["Health.ServiceNodes"], asked)
        asking.service("n2", "10.0.0.2", "web")
        self.assertEqual(len(asking.answers("web.service.consul")), 2)
        asking.register("n1", "10.0.0.7")
        self.assertIn("web.service.consul. 0 A 10.0.0.7", asking.answers("web.service.consul"))
        asking.deregister("n1")
        self.assertEqual(asking.answers("web.service.consul"), ["web.service.consul. 0 A 10.0.0.2"])

    def test_absence(self) -> None:
        """A negative answer is cached, too, until there is a record."""
        asking = Asking()
        for _ in range(2):
            self.assertEqual(asking.ask("web.service.consul").rcode, NXDOMAIN)
            self.assertEqual(asking.ask("n1.node.consul").rcode, NXDOMAIN)
            self.assertEqual(asking.ask("1.0.0.10.in-addr.arpa", "PTR").rcode, NXDOMAIN)
        asking.service("n1", "10.0.0.1", "web")
        for name in ("web.service.consul", "n1.node.consul", "1.0.0.10.in-addr.arpa"):
            self.assertEqual(asking.ask(name, "PTR" if "arpa" in name else "A").rcode, NOERROR)

    def test_beginningOfAnID(self) -> None:
        """A node can be found by a prefix of its ID, and that name is NXDOMAIN once the node is deregistered."""
        asking = Asking()
        id = "10000000-0000-4000-8000-000000000001"
        asking.register("n1", "10.0.0.1", id=id)
        self.assertEqual(len(asking.answers("10000000.node.consul")), 1)
        asking.register("n2", "10.0.0.2", id=id.replace("1", "2")[:-1] + "2")
        asking.deregister("n1")
        self.assertEqual(asking.ask("10000000.node.consul").rcode, NXDOMAIN)

    def test_id(self) -> None:
        """A cached response is sent with the ID of the current query."""
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web")
        for id in (1, 0xFFFF):
            (answer,) = asking.send(question("web.service.consul", id=id))
            self.assertEqual(decode(answer).id, id)

    @slow
    def test_even(self) -> None:
        """All instances appear about equally often."""
        asking = many(10)
        counts: Counter[str] = Counter()
        for _ in range(20000):
            counts.update(map(show, asking.ask("many.service.consul").answer))
        self.assertEqual(len(counts), 10)
        self.assertGreater(min(counts.values()), 0.8 * 6000)
        self.assertLess(max(counts.values()), 1.2 * 6000)
        self.assertLess(asking.served.door.asked["Health.ServiceNodes"], 20000 / 40)

    def test_notStale(self) -> None:
        """If responses may not be stale, or only a little, each query makes a read."""
        for asking in (many(2, allow_stale=False), many(2, max_stale=10.0)):
            for _ in range(3):
                asking.ask("many.service.consul")
                asking.ask("n00.node.consul")
            asked = asking.served.door.asked
            self.assertEqual((asked["Health.ServiceNodes"], asked["Catalog.NodeServices"]), (3, 3))

    def test_stale(self) -> None:
        """Responses from a state that is behind the leader's are counted."""
        asking = Asking()
        stale = asking.server.times.stale
        server = asking.served.context
        server.status = server.status._replace(is_leader=False)
        asking.served.consensus.contact = STALE_SECONDS - 1
        asking.ask("web.service.consul")
        self.assertEqual(stale.count, 0)
        asking.served.consensus.contact = STALE_SECONDS + 1
        asking.ask("db.service.consul")
        self.assertEqual(stale.count, 1)

    def test_failures(self) -> None:
        """Neither the responses after a failed read nor the NXDOMAIN for an unknown datacenter are cached."""
        asking = Asking()

        def fail(*_: object) -> None:
            raise NoLeader()

        call, asking.served.door.call = asking.served.door.call, fail  # type: ignore[method-assign,assignment]
        self.assertEqual(asking.ask("web.service.consul").rcode, SERVFAIL)
        self.assertEqual(asking.ask("consul", "NS").answer, [])
        self.assertEqual(asking.ask("1.0.0.10.in-addr.arpa", "PTR").rcode, SERVFAIL)
        asking.served.door.call = call  # type: ignore[method-assign]
        self.assertEqual(asking.ask("web.service.dc2.consul").rcode, NXDOMAIN)
        self.assertEqual(asking.server.cache.watched(), 0)


class RefusalTests(SynchronousTestCase):
    """Invalid questions."""

    def test_garbage(self) -> None:
        """Bytes with a header are refused as malformed, others are not answered."""
        asking = Asking()
        (answer,) = asking.send(b"\0\7\1\0\0\1\0\0\0\0\0\0\xc0\x0c\0\1\0\1")
        self.assertEqual((decode(answer).id, decode(answer).rcode), (7, FORMERR))
        self.assertEqual(asking.send(b"\0\7"), [])

    @slow
    def test_mutated(self) -> None:
        """Any bytes have one valid answer with the right id, or none."""
        asking = many(20)
        asking.register("n", "10.0.0.1", node_meta={"a": "b"})
        rng = Random(5)
        kinds = ("A", "SRV", "ANY", "SOA", "PTR")
        names = ("many.service.consul", "n.node.consul", "0a000001.addr.consul", "1.0.0.10.in-addr.arpa", "x.org")
        for number in range(3000):
            packet = bytearray(question(names[number % 5], rng.choice(kinds), rng.choice((None, 700)), [(8, bytes(5))]))
            for _ in range(rng.randrange(4)):
                packet[rng.randrange(len(packet))] = rng.choice((0, 0xC0, 0xFF, rng.randrange(256)))
            for udp in (False, True):
                sent = asking.send(bytes(packet), udp)
                self.assertLessEqual(len(sent), 1)
                for answer in sent:
                    message = decode(answer)
                    self.assertTrue(message.response)
                    self.assertEqual(answer[:2], packet[:2])
        self.assertEqual(self.flushLoggedErrors(), [])

    def test_answers(self) -> None:
        """A packet that is itself a response gets no reply, so that two servers cannot answer each other for ever."""
        asking = Asking()
        for packet in (encode(Message(id=1, response=True)), b"\0\7\x81\0\0\1\0\0\0\0\0\0"):
            self.assertEqual(asking.send(packet), [])

    def test_kinds(self) -> None:
        """Other operations are not implemented. A message without a question, or with two, is malformed."""
        asking = Asking()
        one = decode(question("a.consul")).questions[0]
        for message, rcode in (
            (Message(opcode=5, questions=[one]), NOTIMP),
            (Message(), FORMERR),
            (Message(questions=[one, one]), FORMERR),
            (Message(questions=[one], additional=[ResourceRecord((), 41, 0, (b"\0",), 512)]), FORMERR),
            (Message(questions=[one], additional=[ResourceRecord((), 41, 0, (b"\0\x08\0\1a",), 512)]), FORMERR),
        ):
            (answer,) = asking.send(encode(message))
            self.assertEqual(decode(answer).rcode, rcode)

    def test_laterEDNS(self) -> None:
        """Unknown versions of EDNS get BADVERS, whatever their options are (RFC 6891 6.1.3)."""
        asking = Asking()
        one = decode(question("a.consul")).questions[0]
        for version in (1, 255):
            opt = ResourceRecord((), OPT, version << 16, (b"\0",), 1232)
            (answer,) = asking.send(encode(Message(questions=[one], additional=[opt])))
            (opt,) = decode(answer).additional
            self.assertEqual(
                (decode(answer).rcode, opt.ttl >> 24, opt.ttl >> 16 & 255), (BADVERS & 15, BADVERS >> 4, 0)
            )

    def test_mistakes(self) -> None:
        """An unexpected exception while answering a query gives SERVFAIL and is logged."""
        asking = Asking()
        asking.server._reader.door = None  # type: ignore[assignment]
        self.assertEqual(asking.ask("web.service.consul").rcode, SERVFAIL)
        self.assertEqual(len(self.flushLoggedErrors(AttributeError)), 1)


class StreamTests(SynchronousTestCase):
    """TCP."""

    def setUp(self) -> None:
        """A connection."""
        self.asking = Asking()
        self.asking.service("n1", "10.0.0.1", "web")
        self.stream, self.transport = self.connect()

    def connect(self) -> tuple[Any, Any]:
        """A new connection."""
        stream: Any = self.asking.server.streams.buildProtocol(None)
        transport = StringTransportWithDisconnection()
        transport.protocol = stream
        stream.makeConnection(transport)
        return stream, transport

    def answers(self) -> list[Message]:
        """Return the answers."""
        data, found = self.transport.value(), []
        while data:
            size = int.from_bytes(data[:2], "big")
            found.append(decode(data[2 : 2 + size]))
            data = data[2 + size :]
        return found

    def test_pieces(self) -> None:
        """Several questions together, or one byte by byte, are all answered."""
        data = b""
        for id in range(1, 4):
            packet = question("web.service.consul", id=id)
            data += len(packet).to_bytes(2, "big") + packet
        self.stream.dataReceived(data)
        for at in range(len(data)):
            self.stream.dataReceived(data[at : at + 1])
        self.assertEqual([one.id for one in self.answers()], [1, 2, 3, 1, 2, 3])
        self.assertTrue(all(len(one.answer) == 1 for one in self.answers()))

    def test_idle(self) -> None:
        """An idle connection is closed. Each question restarts the time."""
        clock = self.asking.served.clock
        clock.advance(IDLE_SECONDS - 1)
        self.stream.dataReceived(b"\0\2ab")
        clock.advance(IDLE_SECONDS - 1)
        self.assertTrue(self.transport.connected)
        clock.advance(2)
        self.assertFalse(self.transport.connected)
        self.assertEqual(self.asking.server.streams.open, set())

    def test_slow(self) -> None:
        """
        While a client does not read its responses, no more queries are read from it, and its connection is aborted
        after the idle time.
        """
        self.stream.pauseProducing()
        self.assertEqual(self.transport.producerState, "paused")
        self.stream.resumeProducing()
        self.assertEqual(self.transport.producerState, "producing")
        self.stream.pauseProducing()
        aborted: list[bool] = []
        self.transport.abortConnection = lambda: aborted.append(True)
        self.asking.served.clock.advance(IDLE_SECONDS + 1)
        self.assertEqual(aborted, [True])

    def half_close(self, name: str, count: int) -> None:
        """Send queries, and close the client's side."""
        packet = question(name)
        self.stream.dataReceived((len(packet).to_bytes(2, "big") + packet) * count)
        IHalfCloseableProtocol(self.stream).readConnectionLost()

    def test_halfClose(self) -> None:
        """After a half-close, the connection is closed at once if no response is missing."""
        self.half_close("web.service.consul", 1)
        self.assertEqual((len(self.answers()), self.transport.connected), (1, False))

    def test_halfCloseForwarded(self) -> None:
        """After a half-close, a connection with forwarded queries is closed after the last response."""
        self.asking = Asking(recursors=(("192.0.2.1", 53),))
        self.stream, self.transport = self.connect()
        self.half_close("www.example.com", 2)
        for _, upstream in self.asking.network.connections:
            sent = upstream.transport.value()
            upstream.dataReceived(sent[:4] + b"\x81" + sent[5:])
            self.asking.served.clock.advance(0)
        self.assertEqual(([one.rcode for one in self.answers()], self.transport.connected), ([NOERROR] * 2, False))

    def test_halfCloseSlow(self) -> None:
        """A client that half-closes and reads slowly gets the responses to all its queries."""
        self.stream.pauseProducing()
        self.half_close("web.service.consul", 70)
        self.stream.resumeProducing()
        self.asking.served.clock.advance(0)
        self.assertEqual((len(self.answers()), self.transport.connected), (70, False))

    def test_halfCloseUnread(self) -> None:
        """A client that half-closes and never reads its last responses does not keep its connection."""
        self.transport.abortConnection, self.transport.loseConnection = self.transport.loseConnection, lambda: None
        self.half_close("web.service.consul", 1)
        self.asking.served.clock.advance(IDLE_SECONDS)
        self.assertFalse(self.transport.connected)

    def test_bound(self) -> None:
        """The number of connections is limited. Stopping closes them."""
        for _ in range(CONNECTIONS_MAX - 1):
            self.connect()
        self.assertIsNone(self.asking.server.streams.buildProtocol(None))
        self.asking.server.stop()
        self.assertEqual(self.asking.server.streams.open, set())


class RecursorTests(SynchronousTestCase):
    """Questions for others."""

    def setUp(self) -> None:
        """Configure two recursors."""
        self.asking = Asking(recursors=(("192.0.2.1", 53), ("192.0.2.2", 53)))
        self.network = self.asking.network
        self.got: list[bytes] = []

    def start(self, name: str = "www.example.com", udp: bool = True, **more: Any) -> None:
        """Ask; the answer will be in C{got}."""
        maybeDeferred(self.asking.server.respond, question(name, **more), udp).addCallback(self.got.append)

    def reply(self, number: int = -1, source: Any = None, **changes: Any) -> None:
        """Answer what was sent."""
        packet, address = self.network.sent[number]
        message = decode(packet)
        message.response = True
        message.answer = [ResourceRecord(message.questions[0].name, A, 9, (b"\1\2\3\4",))]
        for field, value in changes.items():
            setattr(message, field, value)
        for receiver in list(self.network.places):
            receiver.datagramReceived(encode(message), source or address)

    def test_forwarded(self) -> None:
        """A question is forwarded with another id, and its answer has the original one."""
        self.start()
        packet, address = self.network.sent[0]
        self.assertEqual(address, ("192.0.2.1", 53))
        self.assertNotEqual(packet[:2], b"\0\7")
        self.assertEqual(packet[2:], question("www.example.com")[2:])
        self.reply()
        self.assertEqual(decode(self.got[0]).id, 7)
        self.assertEqual(show(decode(self.got[0]).answer[0]), "www.example.com. 9 A 1.2.3.4")
        self.assertEqual((self.network.places, self.asking.server.cache.watched()), ([], 0))

    def test_forged(self) -> None:
        """
        A recursor's response is ignored if it has another sender, ID or question, or is malformed. The real one is
        still accepted.
        """
        self.start()
        self.reply(source=("192.0.2.9", 53))
        self.reply(id=decode(self.network.sent[0][0]).id ^ 1)
        self.reply(questions=decode(question("www.example.org")).questions)
        self.reply(questions=[])
        self.reply(response=False)
        self.network.places[0].datagramReceived(b"nonsense", ("192.0.2.1", 53))
        self.assertEqual(self.got, [])
        self.reply()
        self.assertEqual(len(self.got), 1)

    def test_next(self) -> None:
        """After an error, a timeout or an unreachable recursor, the next one is used. NXDOMAIN is an answer."""
        self.start()
        self.reply(rcode=SERVFAIL)
        self.assertEqual(self.network.sent[1][1], ("192.0.2.2", 53))
        self.reply(rcode=NXDOMAIN)
        self.assertEqual(decode(self.got[0]).rcode, NXDOMAIN)
        self.network.refused = {53}
        self.start()
        self.assertEqual(decode(self.got[1]).rcode, SERVFAIL)

    def receive(self, rest: bytes) -> None:
        """Respond to the last query with its ID and these bytes."""
        packet, address = self.network.sent[-1]
        self.network.places[-1].datagramReceived(packet[:2] + rest, address)

    def test_onlyHeader(self) -> None:
        """An error without a question leads to the next recursor at once, also if its header counts one."""
        for rcode in (FORMERR, SERVFAIL, NOTIMP, REFUSED):
            for count in (0, 1):
                self.start()
                self.receive(bytes([0x81, rcode, 0, count]) + bytes(6))
                self.assertEqual(self.network.sent[-1][1], ("192.0.2.2", 53))

    def test_foreignErrors(self) -> None:
        """A refusal of another query is ignored, and so is NXDOMAIN without a question."""
        self.start()
        self.reply(rcode=REFUSED, questions=[], id=decode(self.network.sent[0][0]).id ^ 1)
        self.reply(rcode=REFUSED, questions=decode(question("www.example.org")).questions)
        for truncated in (False, True):
            self.reply(rcode=NXDOMAIN, questions=[], truncated=truncated)
        self.assertEqual((self.got, len(self.network.sent)), ([], 1))

    def test_truncatedWithoutQuestion(self) -> None:
        """The records of a truncated response without a question are not passed on."""
        self.start()
        self.reply(questions=[], truncated=True)
        self.assertEqual(decode(self.got[0]).answer, [])

    def test_cut(self) -> None:
        """
        A recursor's response that is cut off is accepted only if it has the TC flag, and the client gets its complete
        records.
        """
        asked = question("www.example.com")
        questions = decode(asked).questions
        records = [ResourceRecord(questions[0].name, A, 9, (bytes([number] * 4),)) for number in range(3)]
        packet = encode(Message(response=True, truncated=True, questions=questions, answer=records))
        for size in range(12, len(packet)):
            self.start()
            self.receive(b"\x80" + packet[3:size])
            self.assertEqual(self.got, [])
            self.receive(packet[2:size])
            got, whole = decode(self.got.pop()), max(size - len(asked), 0) // 16
            self.assertEqual((got.truncated, got.questions, got.answer), (True, questions, records[:whole]))

    def test_silence(self) -> None:
        """If no recursor responds in time, the response is SERVFAIL, with the RA flag."""
        self.start(size=1232)
        self.asking.served.clock.advance(2.1)
        self.assertEqual((self.network.sent[-1][1], self.got), (("192.0.2.2", 53), []))
        self.asking.served.clock.advance(2.1)
        message = decode(self.got[0])
        self.asking.served.clock.advance(2.1)  # for the probes
        self.assertEqual((message.rcode, message.recursion_available, message.authoritative), (SERVFAIL, True, False))
        self.assertIsNotNone(message.edns())
        self.assertEqual(self.network.places, [])

    def test_inside(self) -> None:
        """Names below the own domain are never forwarded, nor is the domain itself."""
        self.asking.register("n1", "consul")
        self.asking.register("n2", "nothing.consul")
        for name in ("x.consul", "web.service.consul", "n1.node.consul", "n2.node.consul"):
            self.asking.ask(name)
        self.assertEqual(self.network.sent, [])
        self.assertTrue(self.asking.ask("x.consul").recursion_available)

    def test_addresses(self) -> None:
        """Reverse lookups of unknown addresses are forwarded."""
        self.asking.register("n1", "10.0.0.1")
        self.assertEqual(len(self.asking.answers("1.0.0.10.in-addr.arpa", "PTR")), 1)
        self.start("2.0.0.10.in-addr.arpa", kind="PTR")
        self.assertEqual(len(self.network.sent), 1)

    def test_networks(self) -> None:
        """
        A reverse query for a partial address is forwarded, but the recursor's NXDOMAIN becomes an empty answer, since
        an address in that network may be in the catalog.
        """
        self.start("0.10.in-addr.arpa")
        self.reply(rcode=NXDOMAIN, answer=[])
        self.start("0.10.in-addr.arpa")
        self.reply()
        self.assertEqual([(one.rcode, len(one.answer)) for one in map(decode, self.got)], [(0, 0), (0, 1)])

    def test_random(self) -> None:
        """In random order, each server is the first now and then."""
        self.asking = Asking(recursors=(("192.0.2.1", 53), ("192.0.2.2", 53)), recursor_random=True)
        for _ in range(20):
            self.start()
        self.assertEqual({address[0] for _, address in self.asking.network.sent}, {"192.0.2.1", "192.0.2.2"})

    def test_tcp(self) -> None:
        """Questions by TCP are forwarded by TCP."""
        self.start(udp=False)
        description, stream = self.network.connections[0]
        self.assertEqual(description, "tcp:192.0.2.1:53")
        sent = stream.transport.value()
        message = decode(sent[2:])
        message.response = True
        packet = encode(message)
        stream.dataReceived(b"\0")
        stream.dataReceived(len(packet).to_bytes(2, "big")[1:] + packet)
        self.assertEqual(decode(self.got[0]).id, 7)
        self.assertTrue(stream.transport.disconnecting)

    def test_tcpFails(self) -> None:
        """A connection that is refused, lost, or answers something else is followed by the next server."""
        self.start(udp=False)
        self.network.connections[0][1].connectionLost()
        stream = self.network.connections[1][1]
        packet = encode(Message(id=1, response=True))
        stream.dataReceived(len(packet).to_bytes(2, "big") + packet)
        self.assertEqual(decode(self.got[0]).rcode, SERVFAIL)
        self.network.refused = {53}
        self.start(udp=False)
        self.assertEqual(decode(self.got[1]).rcode, SERVFAIL)


class DatagramTests(SynchronousTestCase):
    """UDP."""

    def test_both(self) -> None:
        """The first answer is computed, the next one is cached. Both are sent to their clients."""
        asking = Asking()
        asking.service("n1", "10.0.0.1", "web")
        receiver: Any = asking.server.datagrams()
        receiver.makeConnection(FakePlace(asking.network, receiver))
        for id in (1, 2):
            receiver.datagramReceived(question("web.service.consul", id=id), ("192.0.2.7", id))
        self.assertEqual(
            [(decode(data).id, to) for data, to in asking.network.sent], [(1, ("192.0.2.7", 1)), (2, ("192.0.2.7", 2))]
        )
        self.assertEqual(asking.server.cache.watched(), 1)
        asking.server.stop()
        self.assertEqual(asking.server.cache.watched(), 0)
