"""HTTP/2 clients and servers that shut down gracefully."""

from typing import Any

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from hyperframe.frame import GoAwayFrame
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import CallLost
from txconsul.net.grpc.client import SingleCall, SinglePing, UnaryConversation
from txconsul.net.grpc.framing import frame_message

COVERS = GoAwayFrame(last_stream_id=1)
FAILURES = (GoAwayFrame(last_stream_id=0), GoAwayFrame(last_stream_id=1, error_code=ErrorCodes.INTERNAL_ERROR))


def respond(client: Any, goaway: GoAwayFrame) -> None:
    """Send a GOAWAY frame, then the responses to the client's ping or request."""
    server = H2Connection(H2Configuration(client_side=False))
    server.initiate_connection()
    client.dataReceived(server.data_to_send() + goaway.serialize())
    if client.transport.disconnecting:
        return
    server.receive_data(client.transport.value())
    if 1 in server.streams:
        server.send_headers(1, [(":status", "200")])
        server.send_data(1, frame_message(b"yes"))
        server.send_headers(1, [("grpc-status", "0")], end_stream=True)
    client.dataReceived(server.data_to_send())


class GoAwayTests(SynchronousTestCase):
    """A GOAWAY frame ends a call only if it has an error, or if the server has not accepted the call."""

    def test_ping(self) -> None:
        """A ping succeeds although the server sends a GOAWAY frame that allows no stream."""
        ping = SinglePing()
        ping.makeConnection(StringTransport())
        respond(ping, GoAwayFrame(last_stream_id=0))
        self.successResultOf(ping.ended)

    def test_call(self) -> None:
        """
        A single call gets its response if the server's GOAWAY frame still covers its stream, and fails with C{CallLost}
        after the other GOAWAY frames.
        """
        for goaway in (COVERS, *FAILURES):
            question = UnaryConversation(b"")
            call = SingleCall("/a", "b", question.begin)
            call.makeConnection(StringTransport())
            respond(call, goaway)
            if goaway is COVERS:
                self.successResultOf(call.ended)
                self.assertEqual(question.answer, b"yes")
            else:
                self.failureResultOf(call.ended, CallLost)
