"""
A table of servers that misbehave in ordinary ways, with the verdicts of Consul 1.21.4 and of txconsul.

L{tests.agent.checks.test_verdicts} checks our column, and L{tests.interop.consul.test_verdicts} that of Consul.
"""

import socket
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from h2.events import RequestReceived
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol

from tests.agent.checks.http2_servers import NOT_SERVING, SERVING, Serving, served
from tests.agent.checks.peers import PeerCase
from txconsul.records.health import CRITICAL, PASSING, WARNING

OK = b"HTTP/1.1 200 OK\r\n"
WHOLE = OK + b"Content-Length: 2\r\n\r\nok"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
#: Servers that are no protocol: a port at which nothing listens, and a UDP port that does not respond.
CLOSED, SILENT_UDP = "closed", "silent"
#: The run does not end, so the check keeps its status.
NO_RESULT = ""


class Sending(Protocol):
    """Responds to a request with fixed bytes. C{/ok} is healthy."""

    def __init__(self, data: bytes, closes: bool = True) -> None:
        self._data, self._closes = data, closes

    def dataReceived(self, data: bytes) -> None:
        assert self.transport is not None
        self.transport.write(WHOLE if data.startswith(b"GET /ok ") else self._data)
        if self._closes:
            self.transport.loseConnection()


class HangingUp(Protocol):
    """Closes each connection at once."""

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.loseConnection()


class Page2(Serving):
    """Responds by HTTP/2, with a body that C{ends}, C{stalls} or C{resets}; without a status, it only resets."""

    def __init__(self, status: str, body: str = "ends", *headers: tuple[str, str | bytes]) -> None:
        self._status, self._body, self._headers = status, body, headers

    def dataReceived(self, data: bytes) -> None:
        for event in self.connection.receive_data(data):
            if isinstance(event, RequestReceived):
                if self._status:
                    status = "200" if (b":path", b"/ok") in event.headers else self._status
                    self.connection.send_headers(event.stream_id, [(":status", status), *self._headers])
                    self.connection.send_data(event.stream_id, b"ok", end_stream=self._body == "ends")
                if self._body == "resets":
                    self.connection.reset_stream(event.stream_id, 2)
        self.flush()


class Health(Serving):
    """A gRPC server with one response."""

    def __init__(self, message: bytes, status: str = "0") -> None:
        self.answers, self.asked = {bytes(5): served(message, status)}, []


class Row(NamedTuple):
    """
    A server and the verdicts about it.

    @ivar server: bytes are a response; C{PLAIN} and C{SECURE} in them stand for the ports of healthy servers.
    @ivar waits: the run lasts until its timeout.
    """

    kind: str
    name: str
    server: bytes | str | Callable[[], Protocol]
    consul: str
    ours: str
    waits: bool = False


def _moved(location: bytes) -> bytes:
    return b"HTTP/1.1 302 Found\r\nLocation: %b\r\nContent-Length: 0\r\n\r\n" % location


def _stalls(data: bytes) -> Callable[[], Protocol]:
    return partial(Sending, data, closes=False)


ROWS = [
    Row("http", "healthy", WHOLE, PASSING, PASSING),
    Row("http", "keeps the connection", _stalls(WHOLE), PASSING, PASSING),
    Row("http", "status 429", b"HTTP/1.1 429 Slow\r\n\r\n", WARNING, WARNING),
    Row("http", "status 503, short body", b"HTTP/1.1 503 No\r\nContent-Length: 9\r\n\r\nno", CRITICAL, CRITICAL),
    Row("http", "no reason", b"HTTP/1.0 200\r\n\r\n", PASSING, PASSING),
    Row("http", "two spaces before the status", b"HTTP/1.1  200 OK\r\n\r\n", PASSING, PASSING),
    Row("http", "only line feeds", b"HTTP/1.1 200 OK\nA: b\n\nok", PASSING, PASSING),
    Row("http", "interim response", b"HTTP/1.1 103 Hints\r\nLink: x\r\n\r\n" + WHOLE, PASSING, PASSING),
    Row("http", "folded header", OK + b"A: b\r\n  c\n\td\r\n\r\n", PASSING, PASSING),
    Row("http", "spaces in a name", OK + b"A b : c\r\n\r\n", PASSING, PASSING),
    Row("http", "Latin-1 in a header", OK + b"A: \xe4\r\n\r\n", PASSING, PASSING),
    Row("http", "header of 100 kB", OK + b"A: %b\r\n\r\n" % (b"b" * 100_000), PASSING, PASSING),
    Row("http", "header of 400 kB", OK + b"A: %b\r\n\r\n" % (b"b" * 400_000), PASSING, CRITICAL),
    Row("http", "header without a colon", OK + b"nonsense\r\n\r\n", CRITICAL, CRITICAL),
    Row("http", "headers are cut off", OK + b"A: b\r\n", CRITICAL, CRITICAL),
    Row("http", "length twice", OK + b"Content-Length: 2\r\n" * 2 + b"\r\nok", PASSING, PASSING),
    Row("http", "length as a list", OK + b"Content-Length: 2, 2\r\n\r\nok", CRITICAL, PASSING),
    Row("http", "two lengths", OK + b"Content-Length: 2\r\nContent-Length: 3\r\n\r\nok", CRITICAL, CRITICAL),
    Row("http", "length is no number", OK + b"Content-Length: x\r\n\r\nok", CRITICAL, CRITICAL),
    Row(
        "http", "length and chunks", OK + b"Content-Length: 9\r\n" + CHUNKED[len(OK) :] + b"0\r\n\r\n", PASSING, PASSING
    ),
    Row("http", "encoding identity", OK + b"Transfer-Encoding: identity\r\n\r\nok", CRITICAL, PASSING),
    Row("http", "204 with a length", _stalls(b"HTTP/1.1 204 No\r\nContent-Length: 5\r\n\r\n"), PASSING, PASSING),
    Row("http", "long body", WHOLE + b"ay\n", PASSING, PASSING),
    Row("http", "short body", OK + b"Content-Length: 9\r\n\r\nok", PASSING, PASSING),
    Row("http", "no last chunk", CHUNKED + b"2\r\nok\r\n", PASSING, PASSING),
    Row("http", "no chunks", CHUNKED + b"okay\r\n", PASSING, PASSING),
    Row("http", "body never ends", _stalls(CHUNKED + b"2\r\nok\r\n"), PASSING, PASSING, waits=True),
    Row("http", "headers never end", _stalls(OK), CRITICAL, CRITICAL, waits=True),
    Row("http", "another protocol", b"SSH-2.0-x\r\n", CRITICAL, CRITICAL),
    Row("http", "hangs up", HangingUp, CRITICAL, CRITICAL),
    Row("http", "closed", CLOSED, CRITICAL, CRITICAL),
    Row("http", "redirect to a path", _moved(b"/ok"), PASSING, PASSING),
    Row("http", "redirect to a port", _moved(b"http://127.0.0.1:PLAIN/"), PASSING, PASSING),
    Row("http", "redirect to HTTPS", _moved(b"https://127.0.0.1:SECURE/"), PASSING, PASSING),
    Row("http", "redirect to another host", _moved(b"http://localhost:PLAIN/"), PASSING, CRITICAL),
    Row("http", "redirect loop", _moved(b"/"), CRITICAL, CRITICAL),
    Row("https", "healthy", WHOLE, PASSING, PASSING),
    Row("https", "redirect to HTTP", _moved(b"http://127.0.0.1:PLAIN/"), PASSING, CRITICAL),
    Row("https", "hangs up", HangingUp, CRITICAL, CRITICAL),
    Row("https h2", "healthy", partial(Page2, "200"), PASSING, PASSING),
    Row("https h2", "status 503", partial(Page2, "503"), CRITICAL, CRITICAL),
    Row("https h2", "Latin-1 in a header", partial(Page2, "200", "ends", ("a", b"\xe4")), PASSING, PASSING),
    Row("https h2", "redirect", partial(Page2, "302", "ends", ("location", "/ok")), PASSING, PASSING),
    Row("https h2", "body never ends", partial(Page2, "200", "stalls"), PASSING, PASSING, waits=True),
    Row("https h2", "reset in the body", partial(Page2, "200", "resets"), PASSING, PASSING),
    Row("https h2", "reset before the status", partial(Page2, "", "resets"), CRITICAL, CRITICAL),
    Row("tcp", "silent", Protocol, PASSING, PASSING),
    Row("tcp", "hangs up", HangingUp, PASSING, PASSING),
    Row("tcp", "closed", CLOSED, CRITICAL, CRITICAL),
    Row("tcp tls", "silent", Protocol, PASSING, PASSING),
    Row("tcp tls", "closed", CLOSED, CRITICAL, CRITICAL),
    Row("udp", "silent", SILENT_UDP, NO_RESULT, PASSING, waits=True),
    Row("udp", "closed", CLOSED, CRITICAL, CRITICAL),
    Row("grpc", "serving", partial(Health, SERVING), PASSING, PASSING),
    Row("grpc", "not serving", partial(Health, NOT_SERVING), CRITICAL, CRITICAL),
    Row("grpc", "no health service", partial(Health, b"", "12"), CRITICAL, CRITICAL),
    Row("grpc", "HTTP/1", WHOLE, CRITICAL, CRITICAL, waits=True),
    Row("grpc", "silent", Protocol, CRITICAL, CRITICAL, waits=True),
    Row("grpc", "closed", CLOSED, CRITICAL, CRITICAL, waits=True),
    Row("h2ping", "healthy", Serving, PASSING, PASSING),
    Row("h2ping", "HTTP/1", WHOLE, CRITICAL, CRITICAL, waits=True),
    Row("h2ping", "silent", Protocol, CRITICAL, CRITICAL, waits=True),
    Row("h2ping", "closed", CLOSED, CRITICAL, CRITICAL),
]


def _closed_port(case: PeerCase, kind: socket.SocketKind) -> str:
    """Reserve a port that refuses connections or datagrams, and return its address."""
    reserved = socket.socket(type=kind)
    case.addCleanup(reserved.close)
    reserved.bind(("127.0.0.1", 0))
    if kind == socket.SOCK_DGRAM:
        reserved.connect(reserved.getsockname())
    return f"127.0.0.1:{reserved.getsockname()[1]}"


async def start_servers(case: PeerCase) -> list[dict[str, Any]]:
    """Start the server of each row. Return their checks, as in a configuration file."""
    healthy = partial(Sending, WHOLE)
    plain = await case.listen(Factory.forProtocol(healthy))
    secure = await case.listen(Factory.forProtocol(healthy), tls=True)
    checks = []
    for row in ROWS:
        server, (kind, _, variant) = row.server, row.kind.partition(" ")
        if isinstance(server, bytes):
            for word, address in ((b"PLAIN", plain), (b"SECURE", secure)):
                server = server.replace(word, address.partition(":")[2].encode())
            server = partial(Sending, server)
        if server == SILENT_UDP:
            port = await case.network.datagrams("udp:0:interface=127.0.0.1", DatagramProtocol())
            case.addCleanup(port.stopListening)
            address = f"127.0.0.1:{port.getHost().port}"
        elif isinstance(server, str):
            address = _closed_port(case, socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM)
        else:
            protocols = (b"h2" if variant == "h2" else b"http/1.1",)
            tls = kind == "https" or variant == "tls"
            address = await case.listen(Factory.forProtocol(server), tls=tls, protocols=protocols)
        check: dict[str, Any] = {"http": f"{kind}://{address}/"} if kind.startswith("http") else {kind: address}
        check |= {"tcp_use_tls": True} if variant == "tls" else {"h2ping_use_tls": False} if kind == "h2ping" else {}
        check |= {"name": f"{row.kind}: {row.name}", "interval": "1s", "timeout": "3s" if row.waits else "60s"}
        checks.append({**check, "tls_skip_verify": True})
    return checks
