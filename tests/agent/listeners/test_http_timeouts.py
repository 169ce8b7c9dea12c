"""The times that C{http_config} gives HTTP clients."""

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
        """A client whose headers are still incomplete after C{read_header_timeout} gets the status 408."""
        cluster, protocol = self.client(b"GET /v1/status/leader HTTP/1.1\r\nHost", read_header_timeout="5s")
        cluster.advance(3)
        self.assertEqual(protocol.data, b"")
        cluster.advance(4)
        self.assertIn(b" 408 ", protocol.data)

    def test_readTimeout(self) -> None:
        """
        A client whose request is incomplete after C{read_timeout} gets the status 408, although it has kept sending
        bytes of the body.
        """
        head = b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 99\r\n\r\n"
        cluster, protocol = self.client(head, read_timeout="9s")
        for _ in range(4):
            protocol.transport.write(b"a")  # type: ignore[union-attr]
            cluster.advance(2)
        self.assertEqual(protocol.data, b"")
        cluster.advance(3)
        self.assertIn(b" 408 ", protocol.data)

    def test_writeTimeout(self) -> None:
        """
        The connection of a blocking query that waits beyond C{write_timeout} is closed without a response. A shorter
        query is answered.
        """
        for wait, is_answered in ((b"3s", True), (b"60s", False)):
            head = b"GET /v1/catalog/services?index=9999&wait=%b HTTP/1.1\r\nHost: a\r\n\r\n" % wait
            cluster, protocol = self.client(head, write_timeout="9s")
            cluster.advance(12)
            self.assertEqual((b" 200 " in protocol.data, protocol.closed), (is_answered, not is_answered))

    def test_silent(self) -> None:
        """A connection on which the client never sends anything is closed after C{idle_timeout}."""
        cluster, protocol = self.client(b"", idle_timeout="9s")
        cluster.advance(8)
        self.assertFalse(protocol.closed)
        cluster.advance(3)
        self.assertTrue(protocol.closed)

    def test_pipelined(self) -> None:
        """
        C{read_timeout} starts anew for each pipelined request: all 13 are answered, although the connection always
        holds an incomplete request.
        """
        request = b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n"
        cluster, protocol = self.client(request + request[:9], read_timeout="9s")
        for _ in range(12):
            cluster.advance(1)
            protocol.transport.write(request[9:] + request[:9])  # type: ignore[union-attr]
        cluster.advance(0.5)
        self.assertEqual((protocol.data.count(b" 200 "), b" 408 " in protocol.data), (13, False))

    def test_idleTimeout(self) -> None:
        """
        C{idle_timeout} starts anew with each request and does not run while a blocking query waits. The connection is
        closed once it has been idle for that long.
        """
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
