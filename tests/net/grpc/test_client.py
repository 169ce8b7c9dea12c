"""Calls with streams in both directions: the client and the server of this program, and invalid data."""

from typing import Any

from h2.connection import H2Connection
from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import CallLost, NoLeader
from txconsul.net.grpc.client import CallFailed, SingleCall, UnaryConversation
from txconsul.net.grpc.framing import frame_message
from txconsul.net.grpc.server import GRPCServer, Misplaced, ServerCall, StatusCode
from txconsul.system.throttled_log import ThrottledLog

PATH = "/test/Talk"


class Speaker:
    """
    One side; see L{txconsul.net.grpc.framing.Conversation}.

    @ivar heard: the received messages.
    @ivar stays: whether it continues to send when the other side has ended.
    @ivar slow: whether each message is only handled after a call to L{take}.
    """

    message_bytes_max = 1 << 20

    def __init__(self, line: Any) -> None:
        self.line = line
        self.saying: list[bytes] = []
        self.heard: list[bytes] = []
        self.slow = False
        self.waiting: Deferred[None] | None = None
        self.ends: list[str] = []
        self.stays = False

    def say(self, *messages: bytes) -> None:
        """Send messages."""
        self.saying += messages
        self.line.wake()

    def next(self) -> bytes | None:
        """Return the next message."""
        return self.saying.pop(0) if self.saying else None

    def received(self, message: bytes) -> Deferred[None] | None:
        """Handle a message."""
        self.heard.append(message)
        if not self.slow:
            return None
        self.waiting = Deferred()
        return self.waiting

    def take(self) -> None:
        """The last message was handled."""
        assert self.waiting is not None
        self.waiting.callback(None)

    def finished(self) -> None:
        """The other side has ended its stream."""
        self.ends.append("finished")
        if not self.stays:
            self.line.end()

    def stop(self) -> None:
        """The call has ended."""
        self.ends.append("stopped")


class Talk:
    """A client and a server without a network."""

    def __init__(
        self, path: str = PATH, refusal: Exception | None = None, speak: Any = None, stays: bool = False
    ) -> None:
        self.refusal = refusal
        self.stays = stays
        clock = Clock()
        self.grpc = GRPCServer(clock, {}, ThrottledLog(clock), {PATH: self.converse})
        self.call = SingleCall(path, "there", speak or self.speak)
        self.server: Any = self.grpc.protocol(StringTransport().getPeer())
        self.transports = [StringTransport(), StringTransport()]
        self.server.makeConnection(self.transports[0])
        self.call.makeConnection(self.transports[1])
        self.carry()

    def speak(self, call: SingleCall) -> Speaker:
        """Return the client's side."""
        self.here = Speaker(call)
        return self.here

    def converse(self, stream: ServerCall) -> Speaker:
        """Return the server's side."""
        if self.refusal is not None:
            raise self.refusal
        self.there = Speaker(stream)
        self.there.stays = self.stays
        return self.there

    def carry(self) -> None:
        """Exchange data until neither side has more."""
        while any(transport.value() for transport in self.transports):
            for transport, other in zip(self.transports, (self.call, self.server), strict=True):
                data = transport.value()
                transport.clear()
                if data:
                    other.dataReceived(data)


class TalkTests(SynchronousTestCase):
    """L{SingleCall} and L{GRPCServer}."""

    def test_bothWays(self) -> None:
        """Messages of any length are sent in both directions, in order."""
        talk = Talk()
        long = bytes(300_000)
        talk.here.say(b"one", long, b"two")
        talk.there.say(b"", long)
        talk.carry()
        self.assertEqual((talk.there.heard, talk.here.heard), ([b"one", long, b"two"], [b"", long]))

    def test_slow(self) -> None:
        """
        While a receiver is busy with its first message, later ones wait at the sender. All arrive in order when it
        continues.
        """
        talk = Talk()
        talk.there.slow = True
        messages = [bytes([number]) * 30_000 for number in range(6)]
        talk.here.say(*messages)
        talk.carry()
        self.assertEqual(talk.there.heard, messages[:1])
        self.assertGreater(len(talk.here.saying), 2)
        while talk.there.waiting is not None and not talk.there.waiting.called:
            talk.there.take()
            talk.carry()
        self.assertEqual(talk.there.heard, messages)

    def test_windowOfConnection(self) -> None:
        """The unread data of a failed or cancelled call is returned to the window of the connection."""
        clock, speakers = Clock(), list[Speaker]()

        def converse(stream: ServerCall) -> Speaker:
            speakers.append(Speaker(stream))
            speakers[-1].slow = True
            return speakers[-1]

        server: Any = GRPCServer(clock, {}, ThrottledLog(clock), {PATH: converse}).protocol(StringTransport().getPeer())
        transport, client = StringTransport(), H2Connection()
        server.makeConnection(transport)
        client.initiate_connection()
        headers = [(":method", "POST"), (":scheme", "http"), (":path", PATH), (":authority", "s1")]

        def exchange() -> None:
            server.dataReceived(client.data_to_send())
            client.receive_data(transport.value())
            transport.clear()

        exchange()
        for number, is_failed in ((1, True), (3, False), (5, True), (7, False)):
            client.send_headers(number, headers)
            left = frame_message(bytes(40_000)) + b"more"
            while left:
                client.send_data(number, left[:16_000])
                left = left[16_000:]
            exchange()
            if is_failed:
                speakers[-1].waiting.errback(NoLeader())  # type: ignore[union-attr]
            else:
                client.reset_stream(number)
            exchange()
            self.assertEqual(speakers[-1].ends, ["stopped"])
            if not is_failed:
                speakers[-1].take()  # the call has ended, so no other message follows
                self.assertEqual(len(speakers[-1].heard), 1)

    def test_end(self) -> None:
        """The client ends its stream, the server responds, and both sides see a success."""
        talk = Talk()
        talk.here.saying = [b"last"]
        talk.call.end()
        talk.carry()
        self.assertEqual((talk.there.heard, talk.there.ends), ([b"last"], ["finished", "stopped"]))
        self.assertIsNone(self.successResultOf(talk.call.ended))
        self.assertEqual((talk.here.ends, talk.transports[1].disconnecting), (["stopped"], True))

    def test_refused(self) -> None:
        """
        A call that the server refuses fails at the client with the error's gRPC status and text. A call of an unknown
        method fails with C{UNIMPLEMENTED}.
        """
        for error, status in (
            (Misplaced("not here"), StatusCode.FAILED_PRECONDITION),
            (NoLeader(), StatusCode.UNAVAILABLE),
        ):
            talk = Talk(refusal=error)
            failure = self.failureResultOf(talk.call.ended, CallFailed)
            self.assertEqual((failure.value.status, str(failure.value)), (status, str(error)))
        self.assertEqual(
            self.failureResultOf(Talk("/test/None").call.ended, CallFailed).value.status, StatusCode.UNIMPLEMENTED
        )

    def test_failed(self) -> None:
        """Either side can end the call with an error; both are notified once."""
        talk = Talk()
        talk.there.line.fail(NoLeader())
        talk.carry()
        self.failureResultOf(talk.call.ended, CallFailed)
        self.assertEqual((talk.here.ends, talk.there.ends), (["stopped"], ["stopped"]))
        talk = Talk()
        talk.call.fail(NoLeader())
        self.failureResultOf(talk.call.ended, NoLeader)
        self.assertEqual(talk.here.ends, ["stopped"])

    def test_lost(self) -> None:
        """A call ends with its connection."""
        talk = Talk()
        talk.call.connectionLost()
        talk.server.connectionLost()
        self.failureResultOf(talk.call.ended, CallLost)
        self.assertEqual((talk.here.ends, talk.there.ends), (["stopped"], ["stopped"]))

    def test_tooLong(self) -> None:
        """A message that is too long or compressed ends the call before it is complete."""
        for message in (b"\0" + (2 << 20).to_bytes(4) + b"x", b"\1" + frame_message(b"x")[1:]):
            talk = Talk()
            talk.call.send_data(talk.call.streams[1], message)
            talk.call.flush()
            talk.carry()
            self.assertEqual(
                self.failureResultOf(talk.call.ended, CallFailed).value.status, StatusCode.INVALID_ARGUMENT
            )
            self.assertEqual(talk.there.heard, [])

    def test_brokenListener(self) -> None:
        """
        An exception in the server's message handler is logged, and the client's call fails with the status C{INTERNAL}.
        """
        talk = Talk()
        talk.there.received = lambda message: 1 // 0  # type: ignore[method-assign]
        talk.here.say(b"x")
        talk.carry()
        self.assertEqual(self.failureResultOf(talk.call.ended, CallFailed).value.status, StatusCode.INTERNAL)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_question(self) -> None:
        """A L{UnaryConversation} sends its one request and stores the server's reply as C{answer}."""
        question = UnaryConversation(b"hello")
        talk = Talk(speak=question.begin, stays=True)
        self.assertEqual(talk.there.heard, [b"hello"])
        talk.there.say(b"HELLO")
        talk.carry()
        self.assertEqual(question.answer, b"HELLO")

    @given(st.binary(max_size=200))
    def test_anyBytes(self, data: bytes) -> None:
        """After any bytes, both sides continue or end, without an exception."""
        talk = Talk()
        talk.call.dataReceived(data)
        talk.call.ended.addErrback(lambda reason: reason.trap(CallLost, CallFailed))
        talk = Talk()
        talk.server.dataReceived(data)
        talk.there.line.wake()
