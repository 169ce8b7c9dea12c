"""The yamux core, without I/O."""

import itertools
from collections.abc import Callable
from random import Random
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import tries, vectors
from tests.rpc.yamux.framing import AWAY, DATA, PING, WINDOW, data, frame, frames
from txconsul.rpc.yamux import session as yamux_session
from txconsul.rpc.yamux.session import (
    Broken,
    Ended,
    Flushed,
    GoneAway,
    Received,
    SendBytes,
    SessionClosed,
    StreamOpened,
    YamuxSession,
)
from txconsul.rpc.yamux.stream import INITIAL_WINDOW, TRANSITIONS, StreamEvent, StreamState, YamuxStream

SYN, ACK, FIN, RST = 1, 2, 4, 8


class Side:
    """A session and its outputs, with a user that handles all data immediately."""

    def __init__(self, client: bool, takes: bool = True) -> None:
        self.session = YamuxSession(client, 0.0)
        self.takes = takes
        self.outputs: list[Any] = []
        self.streams: list[YamuxStream] = []
        self.received: dict[int, bytes] = {}

    def drain(self) -> bytes:
        """Handle the outputs, and return the data to send."""
        sent = b""
        while output := self.session.take_output():
            for one in output:
                if isinstance(one, SendBytes):
                    sent += one.data
                    continue
                self.outputs.append(one)
                if isinstance(one, StreamOpened):
                    self.streams.append(one.stream)
                    self.session.accept(one.stream)
                elif isinstance(one, Received):
                    self.received[one.stream.id] = self.received.get(one.stream.id, b"") + one.data
                    if self.takes:
                        self.session.consumed(one.stream, len(one.data))
        return sent

    def feed(self, *received: bytes) -> bytes:
        """Receive bytes, and return the data to send."""
        for one in received:
            self.session.receive(one, 0.0)
        return self.drain()

    @property
    def closed(self) -> str | None:
        """Return why the session has ended; None if it has not."""
        return next((one.why for one in self.outputs if isinstance(one, SessionClosed)), None)


def pair(takes: bool = True) -> tuple[Side, Side]:
    """Return both sides of a connection."""
    return Side(True), Side(False, takes)


def exchange(client: Side, server: Side, cut: Callable[[bytes], list[bytes]] = lambda sent: [sent]) -> None:
    """Exchange data until neither side has more."""
    while True:
        there, back = client.drain(), server.drain()
        if not there and not back:
            return
        for one in cut(there):
            server.session.receive(one, 0.0)
        for one in cut(back):
            client.session.receive(one, 0.0)


class FrameTests(SynchronousTestCase):
    """The encoding of frames."""

    def test_capturedClient(self) -> None:
        """The same actions as those of a real client agent give the same bytes, which are also decoded."""
        captured = next(v for v in vectors.load("yamux_captured") if v["name"] == "yamux-session-0-client")
        sent = bytes.fromhex(captured["hex"])[1:]
        client, server = Side(True), Side(False)
        ours = b""
        streams: dict[int, YamuxStream] = {}
        payloads: dict[int, bytes] = {}
        for one in captured["decoded"]["frames"]:
            id = one["stream_id"]
            if one["flags"] & SYN:
                streams[id] = client.session.open(0.0)
            elif one["flags"] & FIN:
                client.session.end(streams[id], 0.0)
            else:
                payload = bytes.fromhex(one["payload"]["hex"])
                payloads[id] = payloads.get(id, b"") + payload
                client.session.write(streams[id], payload)
            step = client.drain()
            server.session.receive(step, 0.0)
            client.session.receive(server.drain(), 0.0)
            ours += step + client.drain()
        self.assertEqual(ours, sent)
        self.assertEqual(server.received, payloads)

    def test_capturedServer(self) -> None:
        """
        The same actions as those of a real server give the same bytes, which a client decodes, however they are split.
        """
        for name in ("yamux-session-0-server", "yamux-session-1-server"):
            captured = next(v for v in vectors.load("yamux_captured") if v["name"] == name)
            server, client = Side(False), Side(True)
            ours = b""
            for one in captured["decoded"]["frames"]:
                if one["flags"] & ACK:
                    client.session.open(0.0)
                    server.session.receive(client.drain(), 0.0)
                elif one["flags"] & FIN:
                    server.session.end(server.streams[-1], 0.0)
                else:
                    server.session.write(server.streams[-1], bytes.fromhex(one["payload"]["hex"]))
                ours += server.drain()
            self.assertEqual(ours, bytes.fromhex(captured["hex"]))
            for index in range(len(ours)):
                client.session.receive(ours[index : index + 1], 0.0)
            client.drain()
            payloads: dict[int, bytes] = {}
            for one in captured["decoded"]["frames"]:
                if one["payload"] is not None:
                    payload = bytes.fromhex(one["payload"]["hex"])
                    payloads[one["stream_id"]] = payloads.get(one["stream_id"], b"") + payload
            self.assertEqual(client.received, payloads)

    def test_vectors(self) -> None:
        """Each kind of frame is encoded as recorded."""
        recorded = {v["name"]: bytes.fromhex(v["hex"]) for v in vectors.load("rpc_framing")}
        client, server = pair()
        stream = client.session.open(0.0)
        opened = client.drain()
        self.assertEqual(opened, recorded["yamux-open"])
        self.assertEqual(server.feed(opened), recorded["yamux-accept"])
        client.session.end(stream, 0.0)
        self.assertEqual(client.drain(), recorded["yamux-fin"])
        other = client.session.open(0.0)
        client.drain()
        client.session.reset(other, 0.0)
        self.assertEqual(client.drain(), recorded["yamux-rst"])
        self.assertEqual(server.feed(recorded["yamux-ping"]), recorded["yamux-pong"])
        server.session.go_away()
        self.assertEqual(server.drain(), recorded["yamux-goaway"])

    def test_aTurnIsOneSend(self) -> None:
        """Opening and writing to five streams before the output is taken gives a single L{SendBytes}."""
        client, _ = pair()
        for _ in range(5):
            client.session.write(client.session.open(0.0), b"x")
        output = client.session.take_output()
        self.assertEqual([type(one) for one in output], [SendBytes])

    def test_dataWithFlags(self) -> None:
        """A data frame may open a stream, and end it after its payload."""
        server = Side(False)
        sent = server.feed(data(1, b"hello", SYN | FIN)[:14], data(1, b"hello", SYN | FIN)[14:])
        self.assertEqual(sent, frame(WINDOW, ACK, 1))
        self.assertEqual(server.received, {1: b"hello"})
        self.assertIsInstance(server.outputs[-1], Ended)
        self.assertIs(server.streams[0].state, StreamState.REMOTE_ENDED)


class WindowTests(SynchronousTestCase):
    """Flow control."""

    def test_sendsNoMoreThanTheWindow(self) -> None:
        """The sender stops at the window, continues when it is opened, and reports when all data is sent."""
        client, server = pair(takes=False)
        stream = client.session.open(0.0)
        client.session.write(stream, b"x" * (INITIAL_WINDOW + 10))
        client.session.write(stream, b"y")
        exchange(client, server)
        self.assertEqual(len(server.received[1]), INITIAL_WINDOW)
        self.assertNotIn(Flushed(stream), client.outputs)
        server.session.consumed(server.streams[0], INITIAL_WINDOW // 2 - 1)
        self.assertEqual(server.drain(), b"")
        server.session.consumed(server.streams[0], 1)
        update = server.drain()
        self.assertEqual(update, frame(WINDOW, 0, 1, INITIAL_WINDOW // 2))
        server.feed(client.feed(update))
        self.assertEqual(server.received[1], b"x" * (INITIAL_WINDOW + 10) + b"y")
        self.assertIn(Flushed(stream), client.outputs)

    def test_endWaitsForWhatIsUnsent(self) -> None:
        """
        If a stream is ended while data waits for the window, the other side sees the end only after all that data. Data
        written after the end is dropped.
        """
        client, server = pair(takes=False)
        stream = client.session.open(0.0)
        client.session.write(stream, b"x" * (INITIAL_WINDOW + 1))
        client.session.end(stream, 0.0)
        client.session.write(stream, b"too late")
        exchange(client, server)
        self.assertIs(stream.state, StreamState.OPEN)
        server.session.consumed(server.streams[0], INITIAL_WINDOW)
        exchange(client, server)
        self.assertEqual(len(server.received[1]), INITIAL_WINDOW + 1)
        self.assertIs(server.streams[0].state, StreamState.REMOTE_ENDED)

    def test_beyondTheWindow(self) -> None:
        """Data above the window is a protocol error, which is reported and ends the session."""
        server = Side(False, takes=False)
        sent = server.feed(frame(WINDOW, SYN, 1), frame(DATA, 0, 1, INITIAL_WINDOW + 1))
        self.assertEqual(sent[-12:], frame(AWAY, 0, 0, 1))
        self.assertEqual(server.closed, f"{INITIAL_WINDOW + 1} bytes for a window of {INITIAL_WINDOW}")
        self.assertEqual(server.session.streams, {})

    def test_hugeWindow(self) -> None:
        """A window of more than 32 bits is a protocol error."""
        server = Side(False)
        server.feed(frame(WINDOW, SYN, 1, 0xFFFFFFFF - INITIAL_WINDOW))
        self.assertEqual(server.closed, None)
        server.feed(frame(WINDOW, 0, 1, 1))
        self.assertEqual(server.closed, "a window of more than 32 bits")

    def test_dataOfForgottenStreams(self) -> None:
        """Data for an aborted stream is ignored, and later frames are decoded."""
        client, server = pair()
        stream = client.session.open(0.0)
        exchange(client, server)
        client.session.reset(stream, 0.0)
        client.session.receive(data(1, b"x" * 1000)[:500], 0.0)
        client.session.receive(data(1, b"x" * 1000)[500:] + frame(PING, SYN, 0, 7), 0.0)
        self.assertIn((PING, ACK, 0, 7, b""), frames(client.drain()))
        self.assertEqual(client.received, {})


class StreamTests(SynchronousTestCase):
    """Opening and ending streams."""

    def test_transitions(self) -> None:
        """
        C{TRANSITIONS} has entries only for the three states of a live stream. A reset is valid in each of them, and a
        second FIN in the same direction is not.
        """
        live = {StreamState.OPEN, StreamState.LOCAL_ENDED, StreamState.REMOTE_ENDED}
        self.assertEqual({state for state, _ in TRANSITIONS}, live)
        for state, event in itertools.product(live, (StreamEvent.SENT_RST, StreamEvent.GOT_RST)):
            self.assertIs(TRANSITIONS[state, event], StreamState.RESET)
        self.assertNotIn((StreamState.REMOTE_ENDED, StreamEvent.GOT_FIN), TRANSITIONS)
        self.assertNotIn((StreamState.LOCAL_ENDED, StreamEvent.SENT_FIN), TRANSITIONS)

    def test_bothEnd(self) -> None:
        """A stream is closed when both sides have ended it, in any order."""
        for first in (0, 1):
            client, server = pair()
            mine = client.session.open(0.0)
            exchange(client, server)
            ends = [(client, mine), (server, server.streams[0])]
            for side, stream in (ends[first], ends[1 - first]):
                side.session.end(stream, 0.0)
                exchange(client, server)
            for side, stream in ends:
                self.assertIs(stream.state, StreamState.CLOSED)
                self.assertEqual(side.session.streams, {})
                self.assertEqual(side.session.next_deadline(), yamux_session.KEEPALIVE_INTERVAL)

    def test_halfClosed(self) -> None:
        """After its own end, a side can still receive."""
        client, server = pair()
        mine = client.session.open(0.0)
        client.session.end(mine, 0.0)
        exchange(client, server)
        server.session.write(server.streams[0], b"answer")
        exchange(client, server)
        self.assertEqual(client.received, {1: b"answer"})

    def test_reset(self) -> None:
        """A reset ends both directions, and the other side is notified."""
        client, server = pair()
        mine = client.session.open(0.0)
        exchange(client, server)
        client.session.reset(mine, 0.0)
        exchange(client, server)
        self.assertEqual(server.outputs[-1], Broken(server.streams[0], "stream reset"))
        server.session.write(server.streams[0], b"x")
        server.session.end(server.streams[0], 0.0)
        self.assertEqual(server.drain(), b"")

    def test_resetWithLastWindow(self) -> None:
        """A reset has no effect if the window in the same frame lets the stream send its last data and close."""
        server = Side(False)
        server.feed(frame(WINDOW, SYN | FIN, 1))
        (stream,) = server.streams
        server.session.write(stream, bytes(INITIAL_WINDOW + 1))
        server.session.end(stream, 0.0)
        server.feed(frame(WINDOW, RST, 1, 1))
        self.assertEqual((stream.state, server.closed), (StreamState.CLOSED, None))

    def test_backlogWaits(self) -> None:
        """A session announces at most the backlog of unacknowledged streams; the rest follows in order."""
        client, server = pair()
        for number in range(yamux_session.BACKLOG + 3):
            stream = client.session.open(0.0)
            client.session.write(stream, b"%d" % number)
            client.session.end(stream, 0.0)
        first = client.drain()
        self.assertEqual(sum(one[1] & SYN for one in frames(first)), yamux_session.BACKLOG)
        server.session.receive(first, 0.0)
        exchange(client, server)
        self.assertEqual(
            list(server.received.values()), [b"%d" % number for number in range(yamux_session.BACKLOG + 3)]
        )
        self.assertFalse(any(isinstance(one, Broken) for one in client.outputs))

    def test_backlogOfTheOther(self) -> None:
        """Streams above the backlog are reset; the others are served."""
        server = Side(False)
        sent = server.feed(b"".join(frame(WINDOW, SYN, 1 + 2 * number) for number in range(yamux_session.BACKLOG + 1)))
        self.assertEqual(sum(one[1] == ACK for one in frames(sent)), yamux_session.BACKLOG)
        self.assertIn((WINDOW, RST, 1 + 2 * yamux_session.BACKLOG, 0, b""), frames(sent))
        self.assertEqual(server.feed(frame(WINDOW, SYN, 9999)), frame(WINDOW, ACK, 9999))

    def test_resetsGiveTheBacklogBack(self) -> None:
        """
        Streams that are reset before their acknowledgement do not use up the backlog: after three times C{BACKLOG} of
        them, a new stream is still acknowledged.
        """
        client, server = pair()
        for _ in range(3 * yamux_session.BACKLOG):
            client.session.reset(client.session.open(0.0), 0.0)
            server.feed(client.drain())
        exchange(client, server)
        self.assertIsNone(server.closed)
        client.session.open(0.0)
        exchange(client, server)
        self.assertIn(client.session.streams[1 + 6 * yamux_session.BACKLOG].acknowledged, (True,))

    def test_refusal(self) -> None:
        """
        Each incoming stream that is refused gets a reset frame, and new ones are still reported after more than
        C{BACKLOG} refusals.
        """
        server = Side(False)
        for number in range(2 * yamux_session.BACKLOG):
            server.session.receive(frame(WINDOW, SYN, 1 + 2 * number), 0.0)
            opened = server.session.take_output()[0]
            assert isinstance(opened, StreamOpened)
            server.session.reset(opened.stream, 0.0)
            self.assertEqual(server.session.take_output(), [SendBytes(frame(WINDOW, RST, opened.stream.id))])

    def test_protocolErrors(self) -> None:
        """
        A frame with an unknown version or type, a repeated or invalid stream ID, or data or a FIN after a FIN ends the
        session with a go away frame for a protocol error. Later frames get no answer.
        """
        opened = frame(WINDOW, SYN, 1)
        ended = opened + frame(WINDOW, FIN, 1)
        for wrong in (
            frame(DATA, version=1),
            frame(4),
            frame(255),
            opened + opened,
            frame(WINDOW, SYN, 0),
            frame(WINDOW, SYN, 2),
            ended + frame(WINDOW, FIN, 1),
            ended + data(1, b"x"),
        ):
            server = Side(False)
            sent = server.feed(wrong)
            self.assertEqual(sent[-12:], frame(AWAY, 0, 0, 1))
            self.assertTrue(server.closed)
            self.assertIsNone(server.session.next_deadline())
            self.assertEqual(server.feed(frame(PING, SYN, 0, 1)), b"")


class SessionTests(SynchronousTestCase):
    """The whole session."""

    def test_keepalive(self) -> None:
        """A ping follows 30 s without data; without any data within 10 s, the session ends."""
        client, server = pair()
        self.assertEqual(client.session.next_deadline(), 30.0)
        client.session.wake(30.0)
        self.assertEqual(client.session.next_deadline(), 40.0)
        asked = client.drain()
        self.assertEqual(asked, frame(PING, SYN, 0, 1))
        client.session.receive(server.feed(asked), 31.0)
        self.assertEqual(client.session.next_deadline(), 61.0)
        client.session.wake(61.0)
        client.session.receive(frame(PING, SYN, 0, 7), 62.0)
        self.assertEqual(client.session.next_deadline(), 92.0)
        client.session.wake(92.0)
        client.session.wake(102.0)
        client.drain()
        self.assertEqual(client.closed, "no response to a keepalive ping")

    def test_unacknowledged(self) -> None:
        """If a stream is not acknowledged within 75 s, the session ends."""
        client, _ = pair()
        stream = client.session.open(0.0)
        client.drain()
        for now in (30.0, 60.0):
            client.session.wake(now)
            client.session.receive(frame(PING, ACK, 0, int(now // 30)), now)
        self.assertEqual(client.session.next_deadline(), 75.0)
        client.session.wake(75.0)
        client.drain()
        self.assertEqual(client.closed, "a stream was not acknowledged in time")
        self.assertIs(stream.state, StreamState.RESET)

    def test_halfClosedTooLong(self) -> None:
        """A stream that the other side does not end is reset after 5 minutes, and uses no more memory."""
        client, server = pair()
        stream = client.session.open(0.0)
        exchange(client, server)
        client.session.end(stream, 0.0)
        exchange(client, server)
        now = 0.0
        while now < yamux_session.CLOSE_TIMEOUT:
            now = client.session.next_deadline() or 0.0
            client.session.wake(now)
            for kind, flags, _, number, _ in frames(client.drain()):
                if kind == PING and flags == SYN:
                    client.session.receive(frame(PING, ACK, 0, number), now)
        self.assertEqual(now, yamux_session.CLOSE_TIMEOUT)
        self.assertEqual(client.session.streams, {})
        self.assertIsInstance(client.outputs[-1], Broken)

    def test_endedStreamsAreForgotten(self) -> None:
        """A stream that the other side does not end does not keep later ones in memory."""
        client, server = pair()
        for number in range(100):
            client.session.receive(frame(WINDOW, SYN, 2 * number + 2), 0.0)
            client.drain()
            client.session.end(client.streams[-1], 0.0)
            if number:
                client.session.receive(frame(WINDOW, FIN, 2 * number + 2), 0.0)
        self.assertEqual((len(client.session.streams), len(client.session._closing)), (1, 1))
        self.assertTrue(server)

    def test_goneAway(self) -> None:
        """
        After a normal go away, no stream can be opened, open ones continue, and new ones are reset by the other side.
        """
        client, server = pair()
        stream = client.session.open(0.0)
        exchange(client, server)
        server.session.go_away()
        exchange(client, server)
        self.assertEqual(client.outputs[-1], GoneAway())
        self.assertRaises(yamux_session.SessionOver, client.session.open, 0.0)
        client.session.write(stream, b"still")
        exchange(client, server)
        self.assertEqual(server.received, {1: b"still"})
        self.assertEqual(server.feed(frame(WINDOW, SYN, 3)), frame(WINDOW, RST, 3))

    def test_goneAwayForAReason(self) -> None:
        """A go away frame with an error code breaks the open streams and closes the session."""
        for code in (1, 2, 77):
            client, server = pair()
            stream = client.session.open(0.0)
            exchange(client, server)
            client.feed(frame(AWAY, 0, 0, code))
            self.assertTrue(client.closed)
            self.assertEqual([type(one) for one in client.outputs], [Broken, SessionClosed])
            self.assertIs(stream.state, StreamState.RESET)

    def test_close(self) -> None:
        """
        Closing a session breaks its streams, sends a go away frame and reports the end. A second close, or a lost
        connection after that, gives no more output.
        """
        client, server = pair()
        stream = client.session.open(0.0)
        exchange(client, server)
        client.session.close()
        self.assertEqual(
            client.session.take_output(),
            [Broken(stream, "session closed"), SendBytes(frame(AWAY)), SessionClosed("")],
        )
        client.session.close()
        client.session.lost()
        self.assertEqual(client.session.take_output(), [])

    def test_lost(self) -> None:
        """A lost connection aborts all streams, and nothing more is sent."""
        client, _ = pair()
        client.session.write(client.session.open(0.0), b"x")
        client.session.lost()
        self.assertEqual([type(one) for one in client.session.take_output()], [Broken, SessionClosed])


class PropertyTests(SynchronousTestCase):
    """Random actions in any order, with any split of the data."""

    @settings(max_examples=tries(6))
    @given(st.integers(0, 2**32), st.integers(1, 60))
    def test_everythingArrives(self, seed: int, steps: int) -> None:
        """
        All data arrives completely and in order, on each stream, in both directions, and windows are never exceeded.
        """
        rng = Random(seed)
        client, server = pair()
        written: dict[tuple[bool, int], bytes] = {}

        def cut(sent: bytes) -> list[bytes]:
            pieces = []
            while sent:
                size = rng.choice((1, 5, 12, 100, 65536))
                pieces.append(sent[:size])
                sent = sent[size:]
            return pieces

        for _ in range(steps):
            act = rng.random()
            if act < 0.2:
                client.session.open(0.0)
            elif act < 0.9:
                side = rng.choice((client, server))
                if side.session.streams:
                    stream = rng.choice(list(side.session.streams.values()))
                    payload = rng.randbytes(1) * rng.choice((1, 300, INITIAL_WINDOW, INITIAL_WINDOW * 2 + 3))
                    if not stream.ending:
                        key = (side is client, stream.id)
                        written[key] = written.get(key, b"") + payload
                    side.session.write(stream, payload)
            elif client.session.streams:
                client.session.end(rng.choice(list(client.session.streams.values())), 0.0)
            if rng.random() < 0.5:
                exchange(client, server, cut)
        exchange(client, server, cut)
        self.assertIsNone(client.closed)
        self.assertIsNone(server.closed)
        self.assertEqual(server.received, {id: sent for (mine, id), sent in written.items() if mine})
        self.assertEqual(client.received, {id: sent for (mine, id), sent in written.items() if not mine})

    @given(
        st.lists(
            st.one_of(
                st.binary(max_size=40),
                st.builds(
                    frame,
                    st.integers(0, 5),
                    st.integers(0, 15),
                    st.integers(0, 6),
                    st.sampled_from((0, 1, 5, INITIAL_WINDOW, INITIAL_WINDOW + 1, 0xFFFFFFFF)),
                    st.binary(max_size=8),
                ),
            ),
            max_size=30,
        ),
        st.booleans(),
    )
    def test_anyBytes(self, received: list[bytes], client: bool) -> None:
        """Any bytes either continue or end the session, which is reported once, as the last output."""
        side = Side(client)
        for _ in range(3 if client else 0):
            side.session.open(0.0)
        for one in received:
            side.feed(one)
        ends = [one for one in side.outputs if isinstance(one, SessionClosed)]
        if ends:
            self.assertEqual(len(ends), 1)
            self.assertIs(side.outputs[-1], ends[0])
            self.assertTrue(side.session.over)
        for stream in side.session.streams.values():
            self.assertFalse(stream.over)
