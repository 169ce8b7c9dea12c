"""Callers that keep one connection, by HTTP/1 or HTTP/2, and read their responses only when a test asks."""

import http.client
import re
import time
from collections import defaultdict, deque
from contextlib import suppress

from h2 import events
from h2.connection import H2Connection
from h2.exceptions import ProtocolError

from tests.waiting import DEADLINE_SECONDS


class Ended(ConnectionError):
    """The server has ended a request before its response was complete."""


class Link:
    """A connection on which requests are begun, finished and read in separate steps."""

    protocol: str

    def __init__(self, address, context):
        context.set_alpn_protocols([self.protocol])
        self.socket = address.connect(context)
        self.socket.settimeout(DEADLINE_SECONDS)

    def request(self, path):
        """Send a whole request, and return it."""
        self.finish(request := self.begin(path))
        return request

    def outcome(self, request):
        """Read a response. Return its status if it is complete, 200 if it still flows, and otherwise C{"ended"}."""
        asked_at = time.monotonic()
        try:
            status = self.status(request)
            while data := self.read(request):
                if any(float(sent_at) > asked_at for sent_at in re.findall(rb"<([0-9.]+)>", data)):
                    break
        except OSError as error:
            assert not isinstance(error, TimeoutError), "the server is silent"
            return "ended"
        return status

    def send(self, data):
        """Send bytes. If the connection is closed, the next read shows that."""
        with suppress(OSError):
            self.socket.sendall(data)


class HTTP1Link(Link):
    protocol = "http/1.1"

    def begin(self, path):
        """Send a request without the end of its body."""
        self.send(f"POST {path} HTTP/1.1\r\nHost: web\r\nContent-Length: 1\r\n\r\n".encode())
        return http.client.HTTPResponse(self.socket)

    def finish(self, response):
        self.send(b".")

    def status(self, response):
        response.begin()
        return response.status

    def read(self, response):
        try:
            data = response.read1(1 << 20)
        except http.client.HTTPException as error:
            raise Ended(error) from None
        if not data and response.length:
            raise Ended("the body is too short")
        return data


class _StayingConnection(H2Connection):
    """Goes on after a GOAWAY, as the protocol allows for running streams."""

    def _receive_goaway_frame(self, frame):
        return [], []


class HTTP2Link(Link):
    protocol = "h2"

    def __init__(self, address, context):
        super().__init__(address, context)
        self._h2, self._events, self._statuses = _StayingConnection(), defaultdict(deque), {}
        self._h2.initiate_connection()

    def begin(self, path):
        """Send a request without the end of its body."""
        stream = self._h2.get_next_available_stream_id()
        self._h2.send_headers(
            stream, [(":method", "POST"), (":path", path), (":scheme", "https"), (":authority", "web")]
        )
        self.send(self._h2.data_to_send())
        return stream

    def finish(self, stream):
        try:
            self._h2.end_stream(stream)
        except ProtocolError:  # it was reset
            return
        self.send(self._h2.data_to_send())

    def status(self, stream):
        if stream not in self._statuses:
            self._statuses[stream] = int(dict(self._next_event(stream).headers)[b":status"])
        return self._statuses[stream]

    def read(self, stream):
        while isinstance(event := self._next_event(stream), events.DataReceived):
            self._h2.acknowledge_received_data(event.flow_controlled_length, stream)
            self.send(self._h2.data_to_send())
            if event.data:
                return event.data
        return b""

    def _next_event(self, stream):
        kinds = events.ResponseReceived, events.DataReceived, events.StreamEnded, events.StreamReset
        while not self._events[stream]:
            if not (data := self.socket.recv(1 << 16)):
                raise Ended("the connection is closed")
            for event in self._h2.receive_data(data):
                if isinstance(event, kinds):
                    self._events[event.stream_id].append(event)
            self.send(self._h2.data_to_send())
        if isinstance(self._events[stream][0], events.StreamReset):
            raise Ended("the stream is reset")
        return self._events[stream].popleft()
