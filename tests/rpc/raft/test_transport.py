"""The Raft transport: matching responses to requests, and failures."""

from io import BytesIO
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.error import ConnectionRefusedError
from twisted.logger import globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from tests.rpc.raft_wires import Dialled, Heard, Wire, wired
from txconsul.errors import Unavailable
from txconsul.interfaces import IRaftTransport
from txconsul.net.link_limits import LOST_SECONDS, SLOWEST_RATE
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    TimeoutNowRefusal,
    VoteReply,
)
from txconsul.records.raft.log import Entry
from txconsul.rpc.raft.append_pipeline import IDLE_SECONDS, RETRY
from txconsul.rpc.raft.decoding import (
    CONFIGURATION_BYTES_MAX,
    NOBODY,
    SNAPSHOT_BYTES_MAX,
    RaftHeader,
    RaftRequest,
    RaftResponse,
    Requests,
    Responses,
)
from txconsul.rpc.raft.encoding import RequestEncoder, encode_error, encode_reply
from txconsul.rpc.raft.responder import PENDING_MAX, SILENCE_SECONDS, UNSUPPORTED_PROTOCOL
from txconsul.rpc.raft.transport import TIMEOUT_SECONDS, RaftTransport
from txconsul.testing.clock import SimulatedClock

A, B = RaftHeader("id-a", "10.0.0.1:8300"), RaftHeader("id-b", "10.0.0.2:8300")
HEARTBEAT = AppendEntries(7, A.address, round=1)


def append(number: int, count: int = 1) -> AppendEntries:
    """Return an append with some entries, for this round."""
    entries = tuple(Entry(index=number + place, term=7, data=b"\x02x") for place in range(count))
    return AppendEntries(7, A.address, number - 1, 7, 0, entries, number)


def asked(wire: Wire) -> list[Message]:
    """Return the written requests, without their rounds."""
    found = []
    for event in Requests().feed(wire.take()):
        assert isinstance(event, RaftRequest)
        assert event.header == A
        found.append(event.message)
    return found


def answers(wire: Wire) -> list[RaftResponse]:
    """Return the written responses."""
    return list(Responses().feed(wire.take()))


class TransportTestCase(SynchronousTestCase):
    """The transport of server a, whose connections the test controls."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.dialled = Dialled()
        self.heard = Heard()
        self.transport = RaftTransport(
            A.id,
            A.address,
            dial=self.dialled,
            clock=self.clock,
            accepts=lambda sender: True,
            heartbeat_timeout=1.0,
            locate=self.locate,
        )
        self.transport.consensus = self.heard
        self.moved = ""

    def locate(self, id: str) -> str:
        """Return the current address of a server."""
        return self.moved

    def send(self, *messages: Message) -> None:
        """Send messages to server b."""
        for message in messages:
            self.transport.send(B.id, B.address, message)


class AskingTests(TransportTestCase):
    """The client side."""

    def test_provides(self) -> None:
        """The transport provides L{IRaftTransport}."""
        verifyObject(IRaftTransport, self.transport)

    def test_answersInOrder(self) -> None:
        """The n-th response of a connection belongs to its n-th request."""
        self.send(append(5, 2), append(7))
        wire = self.dialled.connect()
        self.assertEqual([m.prev_log_entry for m in asked(wire) if isinstance(m, AppendEntries)], [4, 6])
        first = encode_reply(AppendEntriesReply(7, True, 6), B)
        second = encode_reply(AppendEntriesReply(7, False, 6, True), B)
        wire.give(first + second[:9])
        self.assertEqual(self.heard.messages, [(B.id, AppendEntriesReply(7, True, 6, False, 6, 4, 5))])
        wire.give(second[9:])
        self.assertEqual(self.heard.messages[1:], [(B.id, AppendEntriesReply(7, False, 6, True, 7, 6, 7))])

    def test_oneServerAtTwoAddresses(self) -> None:
        """
        If vote requests for two server IDs reach the same server, only the reply to the request for its own ID is
        passed on.
        """
        for id in (B.id, "id-c"):
            self.transport.send(id, B.address, RequestVote(8, A.address, 4, 7))
        for number in range(2):
            self.dialled.connect(number).give(encode_reply(VoteReply(8, True), B))
        self.assertEqual(self.heard.messages, [(B.id, VoteReply(8, True))])

    def test_connectionsOfTheirOwn(self) -> None:
        """
        The transport opens three connections to a server: one for heartbeats, one for entries, and one for votes and
        TimeoutNow.
        """
        self.send(HEARTBEAT, append(5), RequestVote(8, A.address, 4, 7), append(6), TimeoutNow(7))
        self.assertEqual([address for address, _, _ in self.dialled.attempts], [B.address] * 3)
        kinds = [[type(m).__name__ for m in asked(self.dialled.connect(n))] for n in range(3)]
        self.assertEqual(kinds, [["AppendEntries"], ["AppendEntries"] * 2, ["RequestVote", "TimeoutNow"]])

    def test_calls(self) -> None:
        """Responses to votes and pre-votes have the round of their request; the one to TimeoutNow has no content."""
        self.send(RequestPreVote(8, 4, 7, round=3), TimeoutNow(7), RequestVote(8, A.address, 4, 7, round=4))
        wire = self.dialled.connect()
        wire.give(encode_reply(PreVoteReply(8, True), B) + encode_reply(TimeoutNow(), NOBODY))
        wire.give(encode_reply(VoteReply(9, False), B))
        self.assertEqual(self.heard.messages, [(B.id, PreVoteReply(8, True, 3)), (B.id, VoteReply(9, False, 4))])

    def test_refusedTimeoutNow(self) -> None:
        """An error in response to C{TimeoutNow} reaches the core as a refusal, with the term of the request."""
        self.send(TimeoutNow(7))
        self.dialled.connect().give(encode_error("the server is stopping"))
        self.assertEqual(self.heard.messages, [(B.id, TimeoutNowRefusal(7))])

    def test_newestHeartbeatWaits(self) -> None:
        """Of the heartbeats that closely follow a pending one, only the newest is sent next."""
        self.send(HEARTBEAT)
        wire = self.dialled.connect()
        asked(wire)
        self.send(*[AppendEntries(7, A.address, round=number) for number in (2, 3, 4)])
        self.assertEqual(asked(wire), [])
        wire.give(encode_reply(AppendEntriesReply(7, True, 9), B))
        self.assertEqual(len(asked(wire)), 1)
        wire.give(encode_reply(AppendEntriesReply(7, True, 9), B))
        self.assertEqual([m.round for _, m in self.heard.messages if isinstance(m, AppendEntriesReply)], [1, 4])

    def test_oldPeersGrantPreVotes(self) -> None:
        """If a server answers a pre-vote request with "unexpected command", the pre-vote counts as granted."""
        self.send(RequestPreVote(8, 4, 7, round=3))
        self.dialled.connect().give(encode_error("unexpected command"))
        self.assertEqual(self.heard.messages, [(B.id, PreVoteReply(8, True, 3))])

    def test_errors(self) -> None:
        """
        Error responses to a pre-vote and to an append are not passed on as replies, and the server is reported
        unreachable once.
        """
        self.send(RequestPreVote(8, 4, 7), append(5))
        for number in (0, 1):
            self.dialled.connect(number).give(encode_error("raft is already shutdown"))
        self.assertEqual((self.heard.messages, self.heard.missing), ([], [B.id]))

    def test_unreachable(self) -> None:
        """Connecting to an unreachable server is retried with growing pauses, up to a limit."""
        pauses = []
        self.send(append(5))
        for count in range(1, 8):
            began = self.clock.seconds()
            self.dialled.attempts[-1][2].errback(ConnectionRefusedError())
            while len(self.dialled.attempts) == count:
                self.clock.advance(0.01)
                self.send(append(5))
            pauses.append(self.clock.seconds() - began)
        for pause, expected in ((0, RETRY.first), (1, 2 * RETRY.first), (-1, RETRY.longest)):
            self.assertTrue(expected <= pauses[pause] < expected + 0.02, pauses)
        self.assertEqual(set(self.heard.missing), {B.id})

    def test_brokenConnection(self) -> None:
        """
        If a connection with a pending request is lost, the server is reported unreachable, and a message after the
        retry pause opens a new connection.
        """
        self.send(append(5))
        wire = self.dialled.connect()
        wire.lose()
        self.assertEqual(self.heard.missing, [B.id])
        self.clock.advance(RETRY.first)
        self.send(append(5))
        self.assertEqual(len(asked(self.dialled.connect())), 1)

    def test_quietConnectionBreaks(self) -> None:
        """The loss of an idle connection is not reported."""
        self.send(append(5))
        wire = self.dialled.connect()
        wire.give(encode_reply(AppendEntriesReply(7, True, 5), B))
        wire.lose()
        self.assertEqual(self.heard.missing, [])
        self.send(append(6))
        self.assertEqual(len(self.dialled.attempts), 2)

    def test_timeouts(self) -> None:
        """A connection without a response in time is closed. A large request extends the time, later ones do not."""
        large = Entry(index=5, term=7, data=bytes(4 * SLOWEST_RATE))
        self.send(AppendEntries(7, A.address, 4, 7, 0, (large,), 5))
        entries = self.dialled.connect()
        self.clock.advance(LOST_SECONDS + 3.9)
        self.send(append(6))
        self.assertFalse(entries.lost)
        self.clock.advance(0.2)
        self.assertTrue(entries.lost)
        self.assertEqual(self.heard.missing, [B.id])

    def test_slowAnswersCount(self) -> None:
        """Each response restarts the timeout for the next one."""
        self.send(append(5), append(6))
        wire = self.dialled.connect()
        self.clock.advance(LOST_SECONDS - 1)
        wire.give(encode_reply(AppendEntriesReply(7, True, 5), B))
        self.clock.advance(LOST_SECONDS - 1)
        self.assertFalse(wire.lost)

    def test_slowDisk(self) -> None:
        """
        After a timeout has closed one connection, the next one tolerates replies that take 8 seconds. After several
        quick replies, the normal timeout applies again.
        """
        self.send(append(5))
        self.dialled.connect()
        self.clock.advance(LOST_SECONDS + 1)
        self.send(append(5))
        wire = self.dialled.connect()
        for index, seconds in enumerate([8] * 3 + [0] * 8, 5):
            self.clock.advance(seconds)
            wire.give(encode_reply(AppendEntriesReply(7, True, index), B))
            self.send(append(index + 1))
        self.assertEqual((wire.lost, self.heard.missing), (False, [B.id]))
        self.clock.advance(LOST_SECONDS + 0.1)
        self.assertTrue(wire.lost)

    def test_slowHandshake(self) -> None:
        """
        The timeout for connecting starts again when the dialer reports progress, so two slow steps together may take
        longer than one timeout.
        """
        self.send(append(5))
        self.clock.advance(LOST_SECONDS - 1)
        self.dialled.on_progress(False)
        self.clock.advance(LOST_SECONDS - 1)
        self.assertEqual(len(asked(self.dialled.connect())), 1)

    def lateHeartbeat(self) -> tuple[Wire, Wire, Wire]:
        """Return the connections of a late heartbeat, of entries, and the second one for heartbeats."""
        self.send(HEARTBEAT, append(5))
        old, entries = self.dialled.connect(0), self.dialled.connect(1)
        self.clock.advance(0.3)
        self.send(HEARTBEAT)
        return old, entries, self.dialled.connect(2)

    def test_slowHeartbeat(self) -> None:
        """
        A late heartbeat opens a second connection. If the old connection replies first, the new one is closed, and the
        server is not reported unreachable.
        """
        old, entries, new = self.lateHeartbeat()
        self.assertEqual(len(asked(old)), 2)
        old.give(encode_reply(AppendEntriesReply(7, True, 4), B))
        self.assertEqual((old.lost, entries.lost, new.lost, self.heard.missing), (False, False, True, []))

    def test_forgottenConnections(self) -> None:
        """
        A late heartbeat opens a second connection. If that replies first, the old connections for heartbeats and
        entries are closed, and the server is reported unreachable.
        """
        old, entries, new = self.lateHeartbeat()
        new.give(encode_reply(AppendEntriesReply(7, True, 4), B))
        self.assertEqual((old.lost, entries.lost, new.lost, self.heard.missing), (True, True, False, [B.id]))
        self.assertEqual(len(self.heard.messages), 1)

    def test_dialledTooLong(self) -> None:
        """An attempt to connect is cancelled after C{TIMEOUT_SECONDS}, and the server is reported unreachable."""
        self.send(append(5))
        self.clock.advance(TIMEOUT_SECONDS + 0.1)
        self.assertEqual(self.dialled.cancelled, [B.address])
        self.assertEqual(self.heard.missing, [B.id])

    def test_idleConnectionsGo(self) -> None:
        """An idle connection is closed after a while."""
        self.send(RequestVote(8))
        wire = self.dialled.connect()
        wire.give(encode_reply(VoteReply(8, True), B))
        self.clock.advance(IDLE_SECONDS + 0.1)
        self.assertTrue(wire.lost)
        self.assertEqual(self.heard.missing, [])

    def test_newestWaiterIsSent(self) -> None:
        """Of 29 appends that are sent while the connection is being opened, the newest is the last one written."""
        self.send(*[append(number) for number in range(1, 30)])
        self.assertEqual([m.prev_log_entry for m in asked(self.dialled.connect())][-1], 28)  # type: ignore[union-attr]

    def test_movedServer(self) -> None:
        """
        When a server's address changes, the next message closes the old connection and opens one to the new address.
        """
        self.send(append(5))
        old = self.dialled.connect()
        self.moved = "10.0.0.9:8300"
        self.send(append(6))
        self.assertTrue(old.lost)
        self.assertEqual(self.dialled.attempts[-1][0], "10.0.0.9:8300")

    def test_lateConnection(self) -> None:
        """
        When a server's address changes during an attempt to connect, that attempt is cancelled, and its connection is
        closed if it still succeeds.
        """
        self.send(append(5))
        self.moved = "10.0.0.9:8300"
        self.send(append(6))
        self.assertEqual(self.dialled.cancelled, [B.address])
        self.assertTrue(self.dialled.connect(0).lost)
        self.assertFalse(self.dialled.connect(1).lost)

    def test_nonsense(self) -> None:
        """Unexpected or malformed responses close the connection."""
        for data in (encode_reply(VoteReply(8, True), B) * 2, b"\xc1", encode_error("")):
            self.send(RequestVote(8))
            wire = self.dialled.connect()
            wire.give(data)
            self.assertTrue(wire.lost, data)
            self.clock.advance(RETRY.longest)

    def test_close(self) -> None:
        """After close, there is no connection, and none is opened."""
        serving = wired(self.transport.factory.buildProtocol(None))
        self.send(append(5), RequestVote(8))
        wire = self.dialled.connect(0)
        self.transport.close()
        self.send(append(6))
        self.assertTrue(wire.lost and serving.lost)
        self.assertEqual(self.dialled.cancelled, [B.address])
        self.assertEqual((len(self.dialled.attempts), self.clock.getDelayedCalls()), (2, []))


class ServingTests(TransportTestCase):
    """The server side."""

    def setUp(self) -> None:
        super().setUp()
        self.wire = wired(self.transport.factory.buildProtocol(None))
        self.encoder = RequestEncoder(B)

    def ask(self, *messages: Message) -> None:
        """Server b sends requests."""
        self.wire.give(b"".join(map(self.encoder.encode, messages)))

    def answer(self, *messages: Message) -> None:
        """The core responds."""
        for message in messages:
            self.transport.send(B.id, "", message)

    def test_answersInOrder(self) -> None:
        """Responses are sent in the order of the requests, whatever the order of the core is."""
        self.ask(append(5), append(6), RequestVote(9))
        one, two, three = [message for _, message in self.heard.messages]
        self.assertEqual({sender for sender, _ in self.heard.messages}, {B.id})
        self.answer(VoteReply(9, True, three.round), AppendEntriesReply(7, True, 6, round=two.round))  # type: ignore[union-attr]
        self.assertEqual(answers(self.wire), [])
        self.answer(AppendEntriesReply(7, True, 5, round=one.round))  # type: ignore[union-attr]
        found = answers(self.wire)
        self.assertEqual([answer.body[b"LastLog"] for answer in found[:2] if answer.body], [5, 6])
        self.assertEqual([answer.header for answer in found], [A] * 3)

    def test_answersFindTheirConnection(self) -> None:
        """Two connections with the same request get their own responses."""
        other = wired(self.transport.factory.buildProtocol(None))
        self.ask(RequestVote(9))
        other.give(self.encoder.encode(RequestVote(9)))
        (_, first), (_, second) = self.heard.messages
        self.answer(VoteReply(9, True, second.round))  # type: ignore[union-attr]
        self.assertEqual((len(answers(self.wire)), len(answers(other))), (0, 1))
        self.answer(VoteReply(9, False, first.round), VoteReply(9, False, first.round), VoteReply(9, True, 0))  # type: ignore[union-attr]
        self.assertEqual((len(answers(self.wire)), len(answers(other))), (1, 0))

    def test_timeoutNow(self) -> None:
        """C{TimeoutNow} is confirmed immediately, with an empty header, and passed to the core."""
        self.ask(TimeoutNow())
        self.assertEqual(self.wire.take(), encode_reply(TimeoutNow(), NOBODY))
        self.assertEqual(self.heard.messages, [(B.id, TimeoutNow())])

    def test_timeoutNowWhileStopping(self) -> None:
        """A stopping server responds to C{TimeoutNow} with an error."""
        self.heard.is_stopping = True
        self.ask(TimeoutNow())
        self.assertEqual((self.wire.take(), self.heard.messages), (encode_error("the server is stopping"), []))

    def test_otherProtocols(self) -> None:
        """An unsupported protocol version is refused with hashicorp/raft's text."""
        for version in (0, 1, 4):
            self.wire.give(RequestEncoder(RaftHeader("x", "y:1", version)).encode(RequestVote(9)))
            self.assertEqual(answers(self.wire), [RaftResponse(UNSUPPORTED_PROTOCOL, None)])
        self.wire.give(RequestEncoder(RaftHeader("", "y:1", 2)).encode(RequestVote(9)))
        self.assertEqual([sender for sender, _ in self.heard.messages], ["y:1"])

    def test_strangers(self) -> None:
        """A request without a sender or from this server itself, and malformed bytes, end the connection."""
        for data in (
            RequestEncoder(RaftHeader()).encode(RequestVote(9)),
            RequestEncoder(A).encode(RequestVote(9)),
            b"\x07\x80",
            b"\x00\x01",
        ):
            wire = wired(self.transport.factory.buildProtocol(None))
            wire.give(data)
            self.assertTrue(wire.lost, data)
        self.assertEqual(self.heard.messages, [])

    def test_bombs(self) -> None:
        """Requests that need much more memory than their size, or exceed a limit, end the connection."""
        key = b"\x81\xa7Entries"
        many = b"\xdc\x04\x00"
        snapshot = self.encoder.encode(InstallSnapshot(7, B.address, 40, 6, size=SNAPSHOT_BYTES_MAX + 1))
        wide = b"\x81\xadConfiguration\xc6" + (CONFIGURATION_BYTES_MAX + 1).to_bytes(4, "big")
        for data in (
            b"\x00" + key + many + (many + b"\x90" * 1024) * 3,
            b"\x00" + key + many + (many + b"\x80" * 1024) * 3,
            snapshot,
            b"\x02" + wide + b"\x90" * (CONFIGURATION_BYTES_MAX + 1),
        ):
            wire = wired(self.transport.factory.buildProtocol(None))
            wire.give(data)
            self.assertTrue(wire.lost, data[:40])
        self.assertEqual(self.heard.snapshots, [])

    def test_halves(self) -> None:
        """
        A connection is closed if its incomplete request exceeds the memory limit that all connections share, or if it
        sends nothing more for C{SILENCE_SECONDS}. The memory is released afterwards.
        """
        half = self.encoder.encode(append(5))[:-10]
        self.transport.held.most = 2 * len(half) + 1
        wires = [wired(self.transport.factory.buildProtocol(None)) for _ in range(3)]
        for wire in wires:
            wire.give(half)
        self.assertEqual([wire.lost for wire in wires], [False, False, True])
        self.clock.advance(SILENCE_SECONDS - 1)
        wires[0].give(b"\xa0")
        self.clock.advance(2)
        self.assertEqual([wire.lost for wire in wires], [False, True, True])
        wires[0].lose()
        self.assertEqual((self.transport.held.taken, self.clock.getDelayedCalls()), (0, []))

    def test_endlessSnapshot(self) -> None:
        """An incomplete snapshot without further data is aborted."""
        self.ask(InstallSnapshot(7, B.address, 40, 6, size=1000))
        self.wire.give(bytes(500))
        self.clock.advance(SILENCE_SECONDS + 1)
        self.assertTrue(self.wire.lost)
        self.assertEqual(self.heard.pieces.events[-1], "lost")

    def test_loggedOnce(self) -> None:
        """Twenty connections that send the same invalid byte produce a single log event."""
        said: list[object] = []
        globalLogPublisher.addObserver(said.append)  # type: ignore[arg-type]
        self.addCleanup(globalLogPublisher.removeObserver, said.append)
        for _ in range(20):
            wired(self.transport.factory.buildProtocol(None)).give(b"\x77")
        self.assertEqual(len(said), 1)

    def test_notRunning(self) -> None:
        """While the server is not running, connections are closed, and the other side retries."""
        self.heard.is_running = False
        self.ask(RequestVote(9), RequestVote(9))
        self.assertTrue(self.wire.lost)
        self.transport.consensus = None
        self.assertTrue(self.heard.messages == [])

    def test_lostConnection(self) -> None:
        """Responses for a lost connection are dropped, and use no memory."""
        self.ask(append(5), append(6))
        self.wire.lose()
        self.answer(*[AppendEntriesReply(7, True, round=m.round) for _, m in self.heard.messages])  # type: ignore[union-attr]
        self.assertEqual((self.wire.take(), self.transport._expected, self.transport.responders), (b"", {}, set()))

    def test_tooManyUnanswered(self) -> None:
        """Reading pauses while too many requests are pending, and continues after that."""
        self.ask(*[append(number) for number in range(1, PENDING_MAX + 3)])
        self.assertEqual(self.wire.producerState, "paused")
        numbers = [message.round for _, message in self.heard.messages]  # type: ignore[union-attr]
        self.answer(*[AppendEntriesReply(7, True, round=number) for number in numbers[:3]])
        self.assertEqual(self.wire.producerState, "producing")

    def test_congestion(self) -> None:
        """Reading pauses while the other side does not read its responses."""
        producer: Any = self.wire.producer
        producer.pauseProducing()
        self.assertEqual(self.wire.producerState, "paused")
        producer.resumeProducing()
        self.assertEqual(self.wire.producerState, "producing")


class SnapshotTests(TransportTestCase):
    """Snapshots in both directions."""

    MESSAGE = InstallSnapshot(7, A.address, 40, 6, size=200_000, round=9)

    def start(self, size: int = 200_000) -> tuple[Deferred[None], BytesIO]:
        """Send a snapshot to b."""
        stream = BytesIO(bytes(range(250)) * (size // 250))
        return self.transport.send_snapshot(B.id, B.address, self.MESSAGE, stream), stream

    def connect(self) -> Wire:
        """Open the connection, whose buffer is full after each piece."""

        def write(wire: Wire, data: bytes) -> None:
            wire.io.write(data)
            if wire.producer is not None:
                wire.producer.pauseProducing()

        self.patch(Wire, "write", write)
        return self.dialled.connect()

    def pull(self, wire: Wire) -> None:
        """Let the connection accept one more piece."""
        wire.producer.resumeProducing()

    def test_slowReader(self) -> None:
        """The transfer lasts as long as the other server takes data from the kernel's buffer."""
        done, _ = self.start()
        last_progress = self.clock.seconds() + 60
        vars(self.connect())["stalled_seconds"] = lambda: max(0, self.clock.seconds() - last_progress)
        self.clock.advance(60)
        self.assertNoResult(done)
        self.clock.advance(60)
        self.failureResultOf(done, Unavailable)

    def test_sent(self) -> None:
        """The data is sent with flow control; then the sender waits for the response."""
        done, stream = self.start()
        wire = self.connect()
        begin = len(wire.value())
        self.pull(wire)
        self.assertTrue(begin < len(wire.value()) < begin + 100_000)
        while wire.producer is not None:
            self.assertNoResult(done)
            self.pull(wire)
        self.successResultOf(done)
        self.assertTrue(stream.closed)
        request, *pieces = Requests().feed(wire.take())
        assert isinstance(request, RaftRequest)
        self.assertEqual(
            (request.message, b"".join(pieces)),
            (InstallSnapshot(7, A.address, 40, 6, size=200_000), bytes(range(250)) * 800),
        )  # type: ignore[arg-type]
        wire.give(encode_reply(InstallSnapshotReply(7, True), NOBODY))
        self.assertEqual(self.heard.messages, [(B.id, InstallSnapshotReply(7, True, 40, 9))])
        self.assertTrue(wire.lost)
        self.assertEqual((self.transport._sendings, self.clock.getDelayedCalls()), (set(), []))

    def test_refused(self) -> None:
        """An error response means that the snapshot was refused."""
        done, _ = self.start()
        wire = self.connect()
        while wire.producer is not None:
            self.pull(wire)
        wire.give(encode_error("no room"))
        self.assertEqual(self.heard.messages, [(B.id, InstallSnapshotReply(7, False, 40, 9))])
        self.successResultOf(done)

    def test_answeredEarly(self) -> None:
        """A response before the end aborts the transfer."""
        done, stream = self.start()
        wire = self.connect()
        wire.give(encode_reply(InstallSnapshotReply(9, False), NOBODY))
        self.failureResultOf(done)
        self.assertTrue(wire.lost and stream.closed)
        self.assertEqual(self.heard.messages, [(B.id, InstallSnapshotReply(9, False, 40, 9))])

    def test_cancelled(self) -> None:
        """Cancelling closes the file and the connection, also while connecting."""
        for connected in (False, True):
            done, stream = self.start()
            wire = self.connect() if connected else None
            done.cancel()
            self.failureResultOf(done, CancelledError)
            self.assertTrue(stream.closed)
            self.assertTrue(wire is None or wire.lost)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_stalled(self) -> None:
        """A transfer without progress is aborted, also while connecting."""
        for connected in (False, True):
            done, _ = self.start()
            if connected:
                self.pull(self.connect())
            self.clock.advance(TIMEOUT_SECONDS + 0.1)
            self.failureResultOf(done, Unavailable)

    def test_pausingDisk(self) -> None:
        """The receiver of a large snapshot may stop reading for a minute, as it does while its disk pauses."""
        self.MESSAGE = InstallSnapshot(7, A.address, 40, 6, size=100_000_000)
        done, _ = self.start()
        self.pull(self.connect())
        self.clock.advance(59)
        self.assertNoResult(done)
        self.clock.advance(2)
        self.failureResultOf(done, Unavailable)

    def test_unanswered(self) -> None:
        """If a snapshot that was sent completely gets no response within the timeout, its connection is closed."""
        done, _ = self.start()
        wire = self.connect()
        while wire.producer is not None:
            self.pull(wire)
        self.clock.advance(TIMEOUT_SECONDS + 0.1)
        self.assertTrue(wire.lost)
        self.successResultOf(done)

    def test_tooShort(self) -> None:
        """
        Sending a snapshot fails with L{Unavailable}, and closes the connection, if the file is shorter than the
        announced size.
        """
        done, _ = self.start(1000)
        wire = self.connect()
        self.pull(wire)
        self.failureResultOf(done, Unavailable)
        self.assertTrue(wire.lost)

    def test_closed(self) -> None:
        """Closing the transport aborts the transfer."""
        done, stream = self.start()
        self.transport.close()
        self.failureResultOf(done)
        self.assertTrue(stream.closed)

    def test_received(self) -> None:
        """The data is passed to the receiver; the response is sent when it is complete."""
        wire = wired(self.transport.factory.buildProtocol(None))
        wire.give(RequestEncoder(B).encode(InstallSnapshot(7, B.address, 40, 6, size=6)) + b"abc")
        (_, message) = self.heard.snapshots[0]
        self.transport.send(B.id, "", InstallSnapshotReply(7, True, 40, message.round))
        self.assertEqual(wire.take(), b"")
        wire.give(b"def" + RequestEncoder(B).encode(RequestVote(9)))
        self.assertEqual(self.heard.pieces.events, [b"abc", b"def", "finished"])
        self.assertEqual(wire.take(), encode_reply(InstallSnapshotReply(7, True), NOBODY))
        self.assertEqual(len(self.heard.messages), 1)

    def test_receivedInPart(self) -> None:
        """If the connection is lost before the end, the receiver is notified."""
        wire = wired(self.transport.factory.buildProtocol(None))
        wire.give(RequestEncoder(B).encode(InstallSnapshot(7, B.address, 40, 6, size=6)) + b"abc")
        wire.lose()
        self.assertEqual(self.heard.pieces.events, [b"abc", "lost"])

    def test_emptySnapshot(self) -> None:
        """A received snapshot of size 0 is reported as finished right after its request."""
        wire = wired(self.transport.factory.buildProtocol(None))
        wire.give(RequestEncoder(B).encode(InstallSnapshot(7, B.address, 40, 6)))
        self.assertEqual(self.heard.pieces.events, ["finished"])

    def test_otherVersions(self) -> None:
        """A snapshot with another version is read completely and refused."""
        wire = wired(self.transport.factory.buildProtocol(None))
        data = RequestEncoder(B).encode(InstallSnapshot(7, B.address, 40, 6, size=3))
        wire.give(data.replace(b"SnapshotVersion\x01", b"SnapshotVersion\x02") + b"abc")
        self.assertEqual([answer.error for answer in answers(wire)], ["unsupported snapshot version 2"])
        self.assertEqual(self.heard.snapshots, [])
