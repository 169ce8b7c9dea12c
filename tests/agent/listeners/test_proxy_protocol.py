"""Listeners behind a load balancer that sends PROXY headers."""

import json
from ipaddress import ip_address
from random import Random
from typing import Any

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.internet.protocol import Factory
from twisted.logger import capturedLogs, formatEvent
from twisted.names import dns
from twisted.trial.unittest import SynchronousTestCase

from tests.net.protocols import Idle
from txconsul.agent.listeners.proxy_protocol import HEADER_SECONDS_MAX, ProxyProtocolHeader, parse_header
from txconsul.configuration import agent_flags, load
from txconsul.net.connection_limit import connections_allowed
from txconsul.testing import MemoryCluster, memory_agent
from txconsul.testing.memory_cluster import CLIENT_ADDRESS

WRITE = b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n"
HTTP_PORT = 9500


def text(client: str) -> bytes:
    """A header of version 1."""
    return f"PROXY TCP{ip_address(client).version} {client} {client} 4711 80\r\n".encode()


def binary(fields: bytes, family: int = 0x11, command: int = 0x21) -> bytes:
    """A header of version 2."""
    return b"\r\n\r\n\0\r\nQUIT\n" + bytes([command, family]) + len(fields).to_bytes(2) + fields


def tcp_fields(client: str, server: str) -> bytes:
    """The addresses in a header of version 2."""
    return ip_address(client).packed + ip_address(server).packed + (4711).to_bytes(2) + (80).to_bytes(2)


VALID = {
    text("192.0.2.7"): IPv4Address("TCP", "192.0.2.7", 4711),
    text("2001:DB8:0::7"): IPv6Address("TCP", "2001:db8::7", 4711),
    text("::ffff:192.0.2.7"): IPv4Address("TCP", "192.0.2.7", 4711),
    b"PROXY UNKNOWN\r\n": None,
    b"PROXY UNKNOWN ::1 ::1 1 2\r\n": None,
    binary(tcp_fields("192.0.2.7", "10.0.0.1") + b"\x04\0\x01\0"): IPv4Address("TCP", "192.0.2.7", 4711),
    binary(tcp_fields("2001:db8::7", "::1"), 0x21): IPv6Address("TCP", "2001:db8::7", 4711),
    binary(tcp_fields("192.0.2.7", "10.0.0.1"), command=0x20): None,
    binary(b"", 0): None,
    binary(bytes(216), 0x31): UNIXAddress(None),
}


class ParserTests(SynchronousTestCase):
    """L{parse_header}."""

    def test_valid(self) -> None:
        """
        L{parse_header} returns C{None} until a valid PROXY header is complete. Then it returns the header's length and
        the client's address, and ignores the bytes that follow.
        """
        for header, client in VALID.items():
            self.assertEqual({parse_header(header[:size]) for size in range(len(header))}, {None})
            self.assertEqual(parse_header(header + WRITE), ProxyProtocolHeader(len(header), client))

    def test_invalid(self) -> None:
        """
        L{parse_header} raises L{ValueError} for a malformed PROXY header, and for a beginning that cannot become a
        valid one.
        """
        for data in (
            b"G",
            b"PROXY \r\n",
            b"PROXY " + b"x" * 101,
            b"PROXY TCP4 ::1 ::1 1 2\r\n",
            b"PROXY TCP4 1.2.3 1.2.3.4 1 2\r\n",
            b"PROXY TCP4 1.2.3.4 1.2.3.4 65536 2\r\n",
            binary(bytes(11)),
            binary(bytes(12), family=0x12),
            binary(bytes(12), command=0x22),
            binary(bytes(5000))[:16],
        ):
            self.assertRaises(ValueError, parse_header, data)

    def test_damaged(self) -> None:
        """
        For a header with one random byte changed, L{parse_header} raises nothing but L{ValueError}, and reports no
        length beyond the data.
        """
        random = Random(1)
        for header in [*VALID] * 100:
            damaged = bytearray(header)
            damaged[random.randrange(len(header))] = random.randrange(256)
            try:
                parsed = parse_header(bytes(damaged))
            except ValueError:
                continue
            self.assertTrue(parsed is None or parsed.size <= len(header))


class AgentTests(SynchronousTestCase):
    """An agent in memory. The test's host is the balancer."""

    def start(self, **keys: Any) -> None:
        """Start it."""
        configuration = {
            "addresses": {"http": f"0.0.0.0 haproxy:tcp:{HTTP_PORT}", "dns": "haproxy:tcp:8600"},
            "allow_proxy_protocol_from": [f"{CLIENT_ADDRESS}/32"],
            **keys,
        }
        configuration = {key: value for key, value in configuration.items() if value is not None}
        self.cluster = MemoryCluster(configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.server = self.cluster["server1"]

    def send(self, *pieces: bytes, port: int = HTTP_PORT) -> Idle:
        """Connect, and send each piece by itself."""
        connecting = self.cluster.client.connect(f"tcp:{self.server.address}:{port}", Factory.forProtocol(Idle))
        client: Any = self.cluster.result(connecting)
        for piece in pieces:
            client.transport.write(piece)
            self.cluster.advance(0.05)
        return client  # type: ignore[no-any-return]

    def status(self, *pieces: bytes) -> int:
        """The status of the response."""
        return int(self.send(*pieces).received.split()[1])

    def test_writers(self) -> None:
        """
        C{allow_write_http_from} is checked against the client's address in the PROXY header, also if the header arrives
        in pieces. If the header names no client, the load balancer's address is checked.
        """
        self.start(http_config={"allow_write_http_from": ["192.0.2.0/24", f"{CLIENT_ADDRESS}/32"]})
        self.assertEqual(self.status(text("192.0.2.7") + WRITE), 200)
        self.assertEqual(self.status(text("198.51.100.7") + WRITE), 403)
        header = binary(tcp_fields("198.51.100.7", "192.0.2.1"))
        self.assertEqual(self.status(header[:3], header[3:20], header[20:] + WRITE[:5], WRITE[5:]), 403)
        self.assertEqual(self.status(binary(b"", 0, 0x20), WRITE), 200)

    def test_secondHeader(self) -> None:
        """A second PROXY header on a connection is treated as a bad HTTP request and gets the status 400."""
        self.start()
        self.assertEqual(self.status(text("198.51.100.7") + text("192.0.2.7") + WRITE), 400)

    def test_connectionsPerClient(self) -> None:
        """
        C{http_max_conns_per_client} applies to each client address in the PROXY headers, not to the load balancer.
        """
        self.start(limits={"http_max_conns_per_client": 1})
        statuses = [self.status(text(client) + WRITE) for client in ("192.0.2.1", "192.0.2.2", "192.0.2.1")]
        self.assertEqual(statuses, [200, 200, 429])

    def test_untrusted(self) -> None:
        """
        By default, a connection from another host to a PROXY port is closed without a response. Such refusals are
        logged at most once a minute.
        """
        self.start(allow_proxy_protocol_from=None)
        with capturedLogs() as events:
            clients = [self.send(text("127.0.0.1") + WRITE) for _ in range(3)]
            self.cluster.advance(60)
            clients.append(self.send(text("127.0.0.1") + WRITE))
        self.assertEqual({(client.is_open, client.received) for client in clients}, {(False, b"")})
        self.assertEqual(sum("allow_proxy_protocol_from" in formatEvent(event) for event in events), 2)

    def test_loopbackOnlyByDefault(self) -> None:
        """
        C{allow_proxy_protocol_from} defaults to the loopback addresses. A configured list, even an empty one, replaces
        them.
        """
        for hcl, networks in (
            ("", ("127.0.0.1/32", "::1/128")),
            ('allow_proxy_protocol_from = ["10.0.0.2/32"]', ("10.0.0.2/32",)),
            ("allow_proxy_protocol_from = []", ()),
        ):
            self.assertEqual(load(agent_flags(["-dev", f"-hcl={hcl}"])).allow_proxy_protocol_from, networks)

    def test_withoutHeader(self) -> None:
        """
        A connection that starts without a PROXY header is closed at once, and one with an unfinished header after
        C{HEADER_SECONDS_MAX}. A connection with a complete header stays open.
        """
        self.start()
        plain, slow, finished = self.send(WRITE), self.send(b"PROXY "), self.send(text("192.0.2.7"))
        self.assertEqual((plain.is_open, plain.received, slow.is_open), (False, b"", True))
        self.cluster.advance(HEADER_SECONDS_MAX)
        self.assertEqual((slow.is_open, finished.is_open), (False, True))

    def test_share(self) -> None:
        """
        Connections that have sent no PROXY header yet count toward the port's limit: a further client gets 503 until
        they time out.
        """
        self.patch(memory_agent, "FILES", 64)
        self.start()
        for _ in range(connections_allowed(64)):
            self.send()
        self.assertEqual(self.status(text("192.0.2.7") + WRITE), 503)
        self.cluster.advance(HEADER_SECONDS_MAX)
        self.assertEqual(self.status(text("192.0.2.7") + WRITE), 200)

    def test_stop(self) -> None:
        """Stopping the agent closes a connection whose PROXY header is unfinished."""
        self.start()
        client = self.send(b"PRO")
        self.cluster.result(self.server.stop())
        self.cluster.advance(0.1)
        self.assertFalse(client.is_open)

    def test_nearestToClient(self) -> None:
        """
        A DNS lookup of a prepared query with C{Near} set to C{_ip} returns first the instance at the client's address
        in the PROXY header.
        """
        self.start()
        hosts = [f"192.0.2.{number}" for number in range(1, 6)]
        for host in hosts:
            node = {"Node": host.replace(".", "-"), "Address": host, "Service": {"Service": "web"}}
            self.server.ask("PUT", "/v1/catalog/register", json.dumps(node).encode())
        self.server.ask("POST", "/v1/query", {"Name": "near", "Service": {"Service": "web", "Near": "_ip"}})
        query = dns.Message()
        query.addQuery(b"near.query.consul", dns.A)
        for host in hosts:
            client = self.send(text(host) + len(query.toStr()).to_bytes(2) + query.toStr(), port=8600)
            response = dns.Message()
            response.fromStr(client.received[2:])
            self.assertEqual(response.answers[0].payload.dottedQuad(), host)
