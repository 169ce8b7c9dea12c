"""
Peers at the server port that send wrong lengths, incomplete requests, floods or invalid data: each is disconnected,
the others are served, and the agent's memory and log stay limited. L{tests.request_sizes.test_steps} counts the work
that such peers cause.
"""

import select
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from random import Random

from tests.real.process import DEADLINE_SECONDS, ProcessTestCase
from tests.rpc.yamux.framing import data, frame
from txconsul.records.codec.gomsgpack import pack
from txconsul.rpc.call import REQUEST_BYTES_MAX, RPCRequestReader, request

PORT = 8300
MIB = 1 << 20
WINDOW = 256 * 1024
#: VmHWM may grow by this much. Unfinished requests up to the limit of 64 MiB take about 145 MiB.
GROWTH_MAX = 180 * MIB
SYN, ACK = 1, 2


PING = request(1, "Status.Ping", b"\x80")
#: What is sent at once, after which the other side ends the connection.
RUBBISH = {
    "an unknown byte": b"\xfe",
    "HTTP": b"GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n",
    "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(64),
    "TLS that is not served": b"\x03\x16\x03\x01\x02\x00",
    "gRPC that is no HTTP/2": b"\x08GET / HTTP/1.1\r\n\r\n" + bytes(20),
    "the old multiplexing": b"\x02",
    "gossip": b"\x06",
    "a frame of another version": b"\x04\x01" + bytes(11),
    "a frame of no type": b"\x04" + frame(9, 0, 0, 0),
    "a frame beyond the window": b"\x04" + frame(1, SYN, 1, 0) + frame(0, 0, 1, WINDOW + 1),
    "a window beyond all": b"\x04" + frame(1, SYN, 1, 0) + frame(1, 0, 1, 0xFFFFFFFF) * 2,
    "a stream twice": b"\x04" + frame(1, SYN, 1, 0) * 2,
    "a header that is a list": b"\x00\x92\x01\xabStatus.Ping\x80",
    "a header that is a number": b"\x00\x01\x80",
    "no msgpack": b"\x00\xc1",
    "an endless nest": b"\x00" + b"\x91" * 100_000,
    "an unknown method": b"\x00" + request(1, "Status.Nope", b"\x80"),
    "an unknown service": b"\x00" + request(1, "Nope.Nope", b"\x80"),
    "a name without a service": b"\x00" + request(1, "Nope", b"\x80"),
    "a snapshot of rubbish": b"\x05\xc1",
    "a snapshot with a list": b"\x05\x91\x01",
    "Raft of rubbish": b"\x01\x77\xc1",
}


class HostileTests(ProcessTestCase):
    """One server with hostile peers."""

    def setUp(self) -> None:
        """A server with one key."""
        super().setUp()
        self.process = self.started(limits={"rpc_max_conns_per_client": 40, "rpc_handshake_timeout": "10m"})
        self.put("honest", "1")

    def link(self) -> socket.socket:
        """A connection to the server port."""
        link = socket.create_connection((self.bind_host, PORT), DEADLINE_SECONDS)
        self.addCleanup(link.close)
        return link

    def probe(self) -> None:
        """An honest client's request, over HTTP and by RPC."""
        self.assertEqual(self.value("honest"), b"1")
        with self.link() as link:
            link.sendall(b"\x00" + PING)
            reader = RPCRequestReader()
            while (answer := reader.next()) is None:
                received = link.recv(65536)
                self.assertTrue(received, self.process.output)
                reader.feed(received)
            self.assertEqual((answer.method, answer.body), ("Status.Ping", b"\x80"))

    @contextmanager
    def bounded(self) -> Iterator[None]:
        """Check that its memory does not grow much."""
        before = self.process.memory_peak()
        yield
        self.assertLess(self.process.memory_peak() - before, GROWTH_MAX)

    def ends(self, link: socket.socket) -> bytes:
        """Read until the other side ends the connection."""
        received = b""
        try:
            while got := link.recv(65536):
                received += got
        except ConnectionError:
            return received
        except TimeoutError:
            self.fail(f"still open after {received!r}\n{self.process.output}")
        return received

    def test_rubbish(self) -> None:
        """
        The server closes each connection that sends invalid data from C{RUBBISH}, keeps serving others, and logs fewer
        than 20 warnings for all of them.
        """
        with self.bounded():
            for _ in range(3):
                for name, sent in RUBBISH.items():
                    with self.subTest(name), self.link() as link:
                        try:
                            link.sendall(sent)
                        except ConnectionError:
                            continue
                        self.ends(link)
                self.probe()
        self.assertEqual(self.process.popen.poll(), None)
        complaints = [line for line in self.process.lines if "[WARN]" in line and "rpc" in line]
        self.assertLess(len(complaints), 20, "\n".join(complaints))
        self.assertNotIn("Traceback", self.process.output)

    def test_noise(self) -> None:
        """
        Random bytes after a valid protocol byte cause no traceback and only bounded memory growth, and the server keeps
        serving.
        """
        rng = Random(8300)
        with self.bounded():
            for first in (0, 1, 4, 5):
                for _ in range(25):
                    with self.link() as link:
                        try:
                            link.sendall(bytes([first]) + rng.randbytes(rng.choice((1, 13, 300, 5000))))
                        except ConnectionError:
                            continue
                self.probe()
        self.assertNotIn("Traceback", self.process.output)

    def test_bombs(self) -> None:
        """
        Requests that declare or contain huge lists, maps or strings cause only bounded memory growth, and the server
        keeps serving.
        """
        size = REQUEST_BYTES_MAX - 100
        lists = b"\xdd" + struct.pack(">I", size) + b"\x90" * size
        maps = b"\xdd" + struct.pack(">I", size) + b"\x80" * size
        endless = b"\xdb\xff\xff\xff\xff" + bytes(2 * REQUEST_BYTES_MAX)
        with self.bounded():
            for body in (lists, maps, endless, b"\xdd\xff\xff\xff\xff" * 1000):
                with self.link() as link:
                    try:
                        link.sendall(b"\x00" + request(1, "KVS.Get", body))
                        link.shutdown(socket.SHUT_WR)
                    except ConnectionError:
                        pass
                    self.ends(link)
                self.probe()

    def test_manyHalves(self) -> None:
        """
        When 400 streams of one connection each hold an incomplete request, the server resets streams, keeps its memory
        bounded, and serves others.
        """
        half = request(1, "KVS.Get", b"\xdb\x00\x10\x00\x00")
        with self.bounded(), self.link() as link:
            link.sendall(b"\x04")
            received = b""
            try:
                for number in range(400):
                    id = 1 + 2 * number
                    link.sendall(frame(1, SYN, id, 0) + data(id, half) + data(id, bytes(WINDOW - len(half))))
                    while select.select([link], [], [], 0)[0]:
                        received += link.recv(65536)
            except TimeoutError, ConnectionError:
                self.fail(f"it is not read any more\n{self.process.output}")
            self.probe()
            self.assertIn(struct.pack(">BBH", 0, 1, 8), received)  # a window update with RST

    def test_behindCallsThatWait(self) -> None:
        """
        The server's memory stays bounded when 1,200 streams each send more data behind a blocking read that is still
        waiting.
        """
        asked = {"Key": "honest", "AllowStale": True, "MinQueryIndex": 1 << 40, "MaxQueryTime": 60 * 10**9}
        waits = request(1, "KVS.Get", pack(asked))
        more = request(2, "KVS.Get", b"\xdb\x00\x10\x00\x00")
        filled = waits + more + bytes(WINDOW - len(waits) - len(more))
        with self.bounded(), self.link() as link:
            link.sendall(b"\x04")
            for number in range(1200):
                id = 1 + 2 * number
                link.sendall(frame(1, SYN, id, 0) + data(id, filled))
                while select.select([link], [], [], 0)[0]:
                    link.recv(65536)
            self.probe()

    def test_raftBombs(self) -> None:
        """Raft requests that would need sixty times their size in memory are refused before that."""
        lists = b"\xdc\x04\x00" + b"\x90" * 1024
        with self.bounded():
            for _ in range(3):
                with self.link() as link:
                    try:
                        link.sendall(b"\x01\x00\x81\xa7Entries\xdc\x04\x00" + (b"\xdc\x04\x00" + lists * 1024) * 20)
                    except ConnectionError:
                        continue
                    self.ends(link)
            self.probe()

    def test_whoDoesNotRead(self) -> None:
        """The server closes the connection of a peer that keeps sending pings without reading the replies."""
        with self.bounded(), self.link() as link:
            link.sendall(b"\x04")
            pings = frame(2, SYN, 0, 7) * 5000
            link.settimeout(1.0)
            try:
                until = time.monotonic() + DEADLINE_SECONDS
                while time.monotonic() < until:
                    try:
                        link.sendall(pings)
                    except TimeoutError:
                        self.probe()
                self.fail("the connection goes on")
            except ConnectionError:
                pass
            self.probe()

    def test_manyConnections(self) -> None:
        """
        While one address holds more RPC connections than its limit, HTTP requests are still served. The server closes
        those silent connections, and then serves RPC again.
        """
        self.stopped(self.process)
        self.process = self.started(limits={"rpc_max_conns_per_client": 40})
        with ExitStack() as stack:
            links = [stack.enter_context(self.link()) for _ in range(60)]
            self.assertEqual(self.value("honest"), b"1")
            for link in links:
                self.ends(link)  # refused at once, or silent for five seconds
        self.probe()
