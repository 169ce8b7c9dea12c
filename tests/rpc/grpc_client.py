"""A gRPC client for tests: one connection to a server, without a network."""

from typing import Any

from h2.connection import H2Connection
from h2.events import DataReceived, PingReceived, ResponseReceived, StreamEnded, TrailersReceived
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport

from txconsul.net.grpc.server import GRPCServer, Serve
from txconsul.system.throttled_log import ThrottledLog


def framed(message: bytes) -> bytes:
    """Return an uncompressed message with its prefix."""
    return b"\0" + len(message).to_bytes(4) + message


class Client:
    """
    The connection.

    @ivar taking: whether received data is acknowledged, which opens the window.
    @ivar ended: the received headers and trailers, by stream.
    @ivar pinged: the number of pings from the server.
    """

    def __init__(self, methods: dict[str, Serve]) -> None:
        self.clock = Clock()
        server = GRPCServer(self.clock, methods, ThrottledLog(self.clock))
        self.transport = StringTransport()
        self.server: Any = server.protocol(self.transport.getPeer())
        self.server.makeConnection(self.transport)
        self.taking = True
        self.ended: dict[int, dict[str, str]] = {}
        self.pinged = 0
        self._received: dict[int, bytes] = {}
        self._headers: dict[int, dict[str, str]] = {}
        self._http = H2Connection()
        self._http.initiate_connection()
        self.exchange()

    def ask(self, path: str, message: bytes, *, end: bool = True) -> int:
        """Call a method, and return the stream's number."""
        number = self._http.get_next_available_stream_id()
        headers = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "s1")]
        self._http.send_headers(number, headers)
        while message:
            piece = message[: self._http.max_outbound_frame_size]
            message = message[len(piece) :]
            self._http.send_data(number, piece, end_stream=end and not message)
            self.exchange()
        return number

    def reset(self, number: int) -> None:
        """Reset a stream."""
        self._http.reset_stream(number)
        self.exchange()

    def take(self, number: int, size: int) -> None:
        """Open the window of a stream."""
        self._http.acknowledge_received_data(size, number)
        self.exchange()

    def exchange(self) -> None:
        """Exchange data until neither side has more."""
        while True:
            if data := self._http.data_to_send():
                self.server.dataReceived(data)
            data = self.transport.value()
            if not data:
                return
            self.transport.clear()
            for event in self._http.receive_data(data):
                self._heard(event)

    def messages(self, number: int) -> list[bytes]:
        """Return the complete messages of a stream since the last call."""
        data, found = self._received.pop(number, b""), []
        while len(data) >= 5 and len(data) >= (end := 5 + int.from_bytes(data[1:5])):
            found.append(data[5:end])
            data = data[end:]
        self._received[number] = data
        return found

    def _heard(self, event: Any) -> None:
        if isinstance(event, ResponseReceived | TrailersReceived):
            headers = {bytes(name).decode(): bytes(value).decode() for name, value in event.headers}
            self._headers.setdefault(event.stream_id, {}).update(headers)
        elif isinstance(event, DataReceived):
            self._received[event.stream_id] = self._received.get(event.stream_id, b"") + event.data
            if self.taking:
                self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, StreamEnded):
            self.ended[event.stream_id] = self._headers[event.stream_id]
        elif isinstance(event, PingReceived):
            self.pinged += 1
