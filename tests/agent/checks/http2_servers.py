"""A server for checks by HTTP/2, and the messages of gRPC's health service."""

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, StreamEnded
from twisted.internet.protocol import Protocol

from txconsul.net.grpc.framing import frame_message

SERVING = bytes([0, 0, 0, 0, 2, 8, 1])
NOT_SERVING = bytes([0, 0, 0, 0, 2, 8, 2])

Answer = tuple[list[tuple[str, str]], bytes, list[tuple[str, str]]]


class Serving(Protocol):
    """
    An HTTP/2 server.

    @ivar answers: headers, body and trailers by the body of the question.
    """

    answers: dict[bytes, Answer] = {}
    asked: list[dict[bytes, bytes]] = []

    def connectionMade(self) -> None:
        self.connection = H2Connection(H2Configuration(client_side=False, header_encoding=None))
        self.connection.initiate_connection()
        self.bodies: dict[int, bytes] = {}
        self.flush()

    def flush(self) -> None:
        """Send the pending data."""
        assert self.transport is not None
        self.transport.write(self.connection.data_to_send())

    def dataReceived(self, data: bytes) -> None:
        for event in self.connection.receive_data(data):
            if isinstance(event, RequestReceived):
                self.asked.append({bytes(name): bytes(value) for name, value in event.headers})
            elif isinstance(event, DataReceived):
                self.bodies[event.stream_id] = self.bodies.get(event.stream_id, b"") + event.data
            elif isinstance(event, StreamEnded):
                self.answer(event.stream_id)
        self.flush()

    def answer(self, stream: int) -> None:
        """Send the response of the table."""
        headers, body, trailers = self.answers[self.bodies[stream]]
        self.connection.send_headers(stream, headers, end_stream=not body and not trailers)
        if body:
            self.connection.send_data(stream, body, end_stream=not trailers)
        if trailers:
            self.connection.send_headers(stream, trailers, end_stream=True)


def health_request(service: str) -> bytes:
    """A HealthCheckRequest."""
    return frame_message(bytes([0x0A, len(service)]) + service.encode() if service else b"")


def served(body: bytes, status: str = "0", message: str = "") -> Answer:
    """A gRPC response."""
    headers = [(":status", "200"), ("content-type", "application/grpc")]
    return headers, body, [("grpc-status", status), *([("grpc-message", message)] if message else [])]
