"""The times that C{http_config} gives HTTP clients."""

from __future__ import annotations

from typing import Any

from twisted.internet.protocol import Factory
from twisted.internet.testing import AccumulatingProtocol
from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster


class TimeoutTests(SynchronousTestCase):
    """A client of an agent that is slow."""

    def client(self, sent: bytes, **http: Any) -> tuple[MemoryCluster, AccumulatingProtocol]:
        """Connect it to an agent with this C{http_config}."""
        cluster = MemoryCluster(1, configuration={"http_config": http}).start()
        self.addCleanup(cluster.stop)
        cluster.advance(5)
        protocol = AccumulatingProtocol()
        protocol.factory = factory = Factory()  # type: ignore[assignment]
        factory.protocolConnectionMade = None  # type: ignore[attr-defined]
        factory.buildProtocol = lambda addr: protocol  # type: ignore[method-assign]
        cluster.client.connect(f"tcp:{cluster['server1'].address}:8500", factory)
        cluster.advance(0.1)
        protocol.transport.write(sent)  # type: ignore[union-attr]
        cluster.advance(0.1)
        return cluster, protocol

    def test_readHeaderTimeout(self) -> None:
        """The headers must arrive in time."""
        cluster, protocol = self.client(b"GET /v1/status/leader HTTP/1.1\r\nHost", read_header_timeout="5s")
        cluster.advance(3)
        self.assertEqual(protocol.data, b"")
        cluster.advance(4)
        self.assertIn(b" 408 ", protocol.data)

    def test_readTimeout(self) -> None:
        """A whole request must arrive in time, even if its body does not pause."""
        head = b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 99\r\n\r\n"
        cluster, protocol = self.client(head, read_timeout="9s")
        for _ in range(4):
            protocol.transport.write(b"a")  # type: ignore[union-attr]
            cluster.advance(2)
        self.assertEqual(protocol.data, b"")
        cluster.advance(3)
        self.assertIn(b" 408 ", protocol.data)

    def test_writeTimeout(self) -> None:
        """A blocking query that waits for longer is cut off, and a shorter one is not."""
        for wait, is_answered in ((b"3s", True), (b"60s", False)):
            head = b"GET /v1/catalog/services?index=9999&wait=%b HTTP/1.1\r\nHost: a\r\n\r\n" % wait
            cluster, protocol = self.client(head, write_timeout="9s")
            cluster.advance(12)
            self.assertEqual((b" 200 " in protocol.data, protocol.closed), (is_answered, not is_answered))

    def test_silent(self) -> None:
        """A client that never sends anything is idle from the beginning."""
        cluster, protocol = self.client(b"", idle_timeout="9s")
        cluster.advance(8)
        self.assertFalse(protocol.closed)
        cluster.advance(3)
        self.assertTrue(protocol.closed)

    def test_pipelined(self) -> None:
        """Each request has its whole time, also if data always ends within the next one."""
        request = b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n"
        cluster, protocol = self.client(request + request[:9], read_timeout="9s")
        for _ in range(12):
            cluster.advance(1)
            protocol.transport.write(request[9:] + request[:9])  # type: ignore[union-attr]
        cluster.advance(0.5)
        self.assertEqual((protocol.data.count(b" 200 "), b" 408 " in protocol.data), (13, False))

    def test_idleTimeout(self) -> None:
        """The time begins anew with each request, and does not run during a response."""
        request = b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n"
        cluster, protocol = self.client(request, idle_timeout="9s")
        for _ in range(4):
            cluster.advance(5)
            protocol.transport.write(request)  # type: ignore[union-attr]
        waiting = b"GET /v1/catalog/services?index=9999&wait=30s HTTP/1.1\r\nHost: a\r\n\r\n"
        protocol.transport.write(waiting)  # type: ignore[union-attr]
        cluster.advance(35)  # the response comes after 30 to 32 s
        self.assertEqual((protocol.data.count(b" 200 "), protocol.closed), (6, False))
        cluster.advance(9)
        self.assertTrue(protocol.closed)
