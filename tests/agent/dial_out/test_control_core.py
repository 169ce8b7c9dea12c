"""The messages, tickets, heartbeats and bounds of a control connection, without I/O."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import SEED_BASE, tries
from txconsul.agent.dial_out.control_core import (
    HELLO_SECONDS,
    REQUESTS_MAX,
    UNSENT_BYTES_MAX,
    ControlCore,
    ControlEnded,
    HeartbeatDue,
    Overdue,
)
from txconsul.agent.dial_out.messages import (
    MESSAGE_BYTES_MAX,
    ControlHeartbeat,
    ControlMessage,
    Hello,
    LogAnswer,
    LogEntry,
    LogQuestion,
    MessageReader,
    OpenFailed,
    OpenReady,
    OpenRequest,
    Packet,
    Refusal,
    Welcome,
    encode_message,
)
from txconsul.agent.dial_out.targets import OPEN_SECONDS, LinkTarget, NoWay, TargetRefused
from txconsul.errors import PeerMisbehaved

HELLO = Hello("dc2", "shop", "run", "disk")
TILL = LinkTarget("dc2", "shop", "till")
TICKET = "a" * 32
ENTRY = LogEntry(7, 2, "0badcafe")
PACKET = Packet(LinkTarget("dc1", "office"), "10.0.0.1:8302", bytes(range(256)))
SAMPLES = (
    HELLO,
    LogQuestion(ENTRY),
    LogAnswer(True),
    Welcome(("dc2", "dc3")),
    Refusal("no", True),
    ControlHeartbeat(ENTRY, "10.0.0.9"),
    OpenRequest(TICKET, TILL),
    OpenReady(TICKET),
    OpenFailed(TICKET, "two\nlines", True),
    PACKET,
)


def lines(*messages):
    return b"".join(map(encode_message, messages))


def tickets(count):
    return [f"{number:032x}" for number in range(count)]


def accepting():
    """The side that was dialed, after it has accepted the other at the time 0."""
    core = ControlCore(0.0, 3.0)
    core.receive(lines(HELLO), 0.0)
    core.send(Welcome())
    core.take_output()
    return core


def dialing():
    """The side that has dialed, after it was accepted at the time 0."""
    core = ControlCore(0.0, 3.0, HELLO)
    core.receive(lines(Welcome()), 0.0)
    core.take_output()
    return core


def run(core, until):
    """Wake a core at its deadlines, and return its outputs with their times."""
    outputs = []
    while (now := core.next_deadline()) is not None and now <= until:
        core.wake(now)
        outputs += [(now, output) for output in core.take_output()]
    return outputs


def of_type(kind, timed_outputs):
    return [(now, output) for now, output in timed_outputs if type(output) is kind]


class ControlMessageTests(SynchronousTestCase):
    def test_anyCut(self):
        """The reader finds the same messages wherever the bytes are cut."""
        data = lines(*SAMPLES)
        for cut in range(len(data)):
            reader = MessageReader()
            first = [*reader.read(data[:cut])]
            self.assertEqual(len(first), data[:cut].count(b"\n"))
            self.assertEqual((*first, *reader.read(data[cut:])), SAMPLES)

    def test_laterRelease(self):
        """Unknown kinds and fields are skipped."""
        data = b'{"kind": "new", "ticket": 1}\n{"kind": "answer", "has_entry": true, "new": []}\n'
        self.assertEqual([*MessageReader().read(data)], [LogAnswer(True)])

    def test_tooLong(self):
        """A message over the bound is refused, with or without the end of its line."""
        for end in (b"", b"\n"):
            reader = MessageReader()
            self.assertEqual([*reader.read(b'{"kind": "new"}'.ljust(MESSAGE_BYTES_MAX))], [])
            self.assertRaises(PeerMisbehaved, list, reader.read(b" " + end))

    def test_invalid(self):
        """Each invalid line is the other side's error."""
        invalid = (
            b"",
            b"[]",
            b'{"kind": "\xff"}',
            b'{"kind": "new", "x": ' + b"[" * 60000,
            b'{"kind": "ready", "ticket": "short"}',
            b'{"kind": "ready", "ticket": "%s\\n"}' % TICKET.encode(),
            b'{"kind": "hello", "datacenter": "dc2", "node": "%s"}' % (b"n" * 257),
        )
        for line in invalid:
            self.assertRaises(PeerMisbehaved, list, MessageReader().read(line + b"\n"))

    def test_randomInput(self):
        """Damaged and cut-off input raises nothing in any state, and nothing follows the end of a connection."""
        for seed in range(SEED_BASE, SEED_BASE + tries(300)):
            random = Random(seed)
            data = bytearray(lines(*random.choices(SAMPLES, k=random.randrange(1, 6))))
            for _ in range(random.randrange(4)):
                at = random.randrange(len(data) + 1)
                data[at : at + random.randrange(4)] = random.choice((random.randbytes(2), b"\n", b'"', b"-1e999", b""))
            core = random.choice((accepting(), dialing(), ControlCore(0.0, 3.0), ControlCore(0.0, 3.0, HELLO)))
            outputs, rest = [], bytes(data[: random.choice((len(data), random.randrange(len(data) + 1)))])
            while rest:
                size = random.randrange(1, 200)
                core.receive(rest[:size], 1.0)
                outputs += core.take_output()
                rest = rest[size:]
            outputs += [output for _, output in run(core, 60.0)]
            self.assertEqual([type(output) for output in outputs].index(ControlEnded), len(outputs) - 1, seed)


class ControlHelloTests(SynchronousTestCase):
    def test_nothingBeforeWelcome(self):
        """Before an agent is accepted, any message but its hello ends the connection, and gets no response."""
        for before in ((), (HELLO,)):
            for message in SAMPLES[not before :]:
                core = ControlCore(0.0, 3.0)
                core.receive(lines(*before, message), 0.0)
                self.assertEqual([type(output) for output in core.take_output()], [ControlEnded], message)

    def test_slowHello(self):
        """Bytes that trickle in do not keep a connection that is not accepted, and it gets no heartbeat."""
        core = ControlCore(0.0, 3.0)
        core.receive(b'{"kind": "new"}\n{', HELLO_SECONDS - 1)
        self.assertEqual([(now, type(output)) for now, output in run(core, 60.0)], [(HELLO_SECONDS, ControlEnded)])

    def test_question(self):
        """An answer is passed on after a question."""
        core = ControlCore(0.0, 3.0)
        core.receive(lines(HELLO), 0.0)
        core.send(LogQuestion(ENTRY))
        core.receive(lines(LogAnswer(True)), 0.0)
        self.assertEqual(core.take_output(), [HELLO, lines(LogQuestion(ENTRY)), LogAnswer(True)])

    def test_refusal(self):
        """A refusal is passed on, and ends the connection with its text."""
        core = ControlCore(0.0, 3.0, HELLO)
        core.receive(lines(Refusal("no", True)), 0.0)
        self.assertEqual(core.take_output(), [Refusal("no", True), ControlEnded("no")])


class ControlHeartbeatTests(SynchronousTestCase):
    def test_silence(self):
        """Heartbeats go every 3 s, and 9 s after the last received byte the connection ends."""
        core = accepting()
        core.receive(lines(ControlHeartbeat()), 1.0)
        outputs = run(core, 60.0)
        self.assertEqual([now for now, _ in of_type(HeartbeatDue, outputs)], [0.0, 3.0, 6.0, 9.0])
        self.assertEqual(outputs[-1], (10.0, ControlEnded("nothing has arrived for 9 s", is_silent=True)))

    def test_late(self):
        """A connection is late as soon as one heartbeat is missing."""
        self.assertEqual([accepting().is_late(now) for now in (3.0, 4.0)], [False, True])


class ControlTicketTests(SynchronousTestCase):
    def test_oneResponse(self):
        """Only the first response to a request is passed on."""
        core = dialing()
        core.ask(TICKET, TILL, 0.0)
        core.receive(lines(OpenReady("b" * 32), OpenReady(TICKET), OpenReady(TICKET), OpenFailed(TICKET, "no")), 0.0)
        self.assertEqual(core.take_output(), [lines(OpenRequest(TICKET, TILL)), OpenReady(TICKET)])

    def test_ownRequestExpires(self):
        """A request without a connection fails after eight seconds, and a settled one does not."""
        core = accepting()
        for ticket in (TICKET, "b" * 32):
            core.ask(ticket, TILL, 0.0)
        core.settle("b" * 32)
        self.assertEqual(
            of_type(OpenFailed, run(core, 60.0)), [(OPEN_SECONDS, OpenFailed(TICKET, "no connection within 8 s"))]
        )

    def test_otherRequestExpires(self):
        """A request of the other side is given up after eight seconds."""
        core = accepting()
        core.receive(lines(OpenRequest(TICKET, TILL)), 0.0)
        self.assertEqual(of_type(Overdue, run(core, 60.0)), [(OPEN_SECONDS, Overdue(TICKET))])

    def test_usedTwice(self):
        """A ticket that is in use ends the connection."""
        core = accepting()
        core.receive(lines(OpenRequest(TICKET, TILL), OpenRequest(TICKET, TILL)), 0.0)
        self.assertEqual(core.take_output(), [ControlEnded("a ticket is used twice")])

    def test_ownRequestsAreBounded(self):
        """One request too many is refused at once."""
        core = dialing()
        for ticket in tickets(REQUESTS_MAX):
            core.ask(ticket, TILL, 0.0)
        self.assertRaises(NoWay, core.ask, TICKET, TILL, 0.0)

    def test_otherRequestsAreBounded(self):
        """One request too many of the other side gets an error, and is not served."""
        core = accepting()
        core.receive(lines(*(OpenRequest(ticket, TILL) for ticket in tickets(REQUESTS_MAX + 1))), 0.0)
        *served, response = core.take_output()
        self.assertEqual(
            (len(served), [type(one) for one in MessageReader().read(response)]), (REQUESTS_MAX, [OpenFailed])
        )

    def test_longName(self):
        """A target that no message can hold fails alone."""
        core = dialing()
        self.assertRaises(TargetRefused, core.ask, TICKET, LinkTarget("dc2", "shop", "x" * MESSAGE_BYTES_MAX), 0.0)
        self.assertEqual((core.is_open, core.take_output()), (True, []))

    def test_longError(self):
        """Any error becomes a message that the other side accepts."""
        core = accepting()
        core.receive(lines(OpenRequest(TICKET, TILL)), 0.0)
        core.fail(TICKET, "\udc80" + "x" * MESSAGE_BYTES_MAX)
        self.assertIsInstance(next(MessageReader().read(core.take_output()[-1])), ControlMessage)


class ControlSendBufferTests(SynchronousTestCase):
    def test_packetsAreDropped(self):
        """Packets are dropped while the send buffer is full, and if they are too long."""
        core = accepting()
        core.set_buffer_full(True)
        core.send(PACKET)
        core.set_buffer_full(False)
        core.send(Packet(PACKET.target, "", bytes(MESSAGE_BYTES_MAX)))
        core.send(PACKET)
        self.assertEqual(core.take_output(), [lines(PACKET)])

    def test_sideThatDoesNotRead(self):
        """The connection ends when a megabyte has been added to a full send buffer."""
        core, message = accepting(), Welcome(("x" * 60000,))
        core.set_buffer_full(True)
        for _ in range(UNSENT_BYTES_MAX // 60000 + 1):
            core.send(message)
        self.assertEqual(core.take_output(), [ControlEnded("the other side does not read")])
