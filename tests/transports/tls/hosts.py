"""Certificates, and simulated hosts with the transport C{tls}."""

import os
from collections.abc import Sequence
from random import Random
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from twisted.internet.protocol import DatagramProtocol
from twisted.logger import formatEvent, globalLogPublisher

from simulation.agents_tls import openssl_time
from tests.agent.certificates.issued import CA, CLIENT, VERIFIED, Files
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.configuration import AgentConfiguration, HostInfo, agent_flags, load
from txconsul.connect.ca import signing
from txconsul.metrics.metrics import Metrics
from txconsul.net.memory import Wire
from txconsul.testing.clock import SimulatedClock
from txconsul.transports import TransportContext
from txconsul.transports.tls.provider import TLSProvider

PORT = 8301


def issue(signer: tuple[Any, Any], names: Sequence[str] = (), uri: str = "") -> tuple[Any, Any]:
    """Return a certificate with DNS names and a URI, and its key."""
    key, _ = signing.new_key("ec", 256, os.urandom)
    all_names = [*map(x509.DNSName, names), *([x509.UniformResourceIdentifier(uri)] if uri else [])]
    pem = signing.leaf(x509.SubjectAlternativeName(all_names), key.public_key(), *signer, 7, openssl_time(), 86400)
    return x509.load_pem_x509_certificate(pem.encode()), key


def refusal(tls: InternalTLS, peers: Any, *chain: x509.Certificate) -> str:
    """Return why an agent refuses a chain without a handshake; empty if it accepts it."""
    mutual = tls.mutual(peers)
    try:
        mutual.verify_peer([one.public_bytes(Encoding.DER) for one in chain])
    except ValueError as error:
        return str(error)
    return ""


class Host(DatagramProtocol):
    """
    A host that sends and receives packets.

    @ivar packets: the received ones, each with its sender.
    """

    noisy = False
    transport: Any

    def __init__(self, below: Any, address: str, tls: InternalTLS, options: dict[str, str], **context: Any) -> None:
        self.below = below
        self.address = (address, PORT)
        self.tls = tls
        self.packets: list[tuple[bytes, tuple[str, int]]] = []
        self.metrics = Metrics()
        context = {"link": "lan", "traffic": "gossip", "datacenter": "dc1", "node_name": "n", **context}
        self.network = TLSProvider().network(
            options, below, TransportContext(is_server=True, tls=tls, metrics=self.metrics, **context)
        )

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        self.packets.append((datagram, addr))

    @property
    def data(self) -> list[bytes]:
        """The received packets."""
        return [data for data, _ in self.packets]

    def count(self, name: str) -> int:
        """Return a counter of the transport."""
        return self.metrics.counter(f"memberlist.tls.{name}", network="lan").count


class LoggingTestCase(Files):
    """Collects the log."""

    def setUp(self) -> None:
        self.events: list[Any] = []
        globalLogPublisher.addObserver(self.events.append)
        self.addCleanup(globalLogPublisher.removeObserver, self.events.append)

    def logged(self, text: str) -> list[str]:
        """Return the lines of the log that contain a text."""
        return [line for line in map(formatEvent, self.events) if text in line]


class HostsTestCase(LoggingTestCase):
    """Has a simulated network."""

    def setUp(self) -> None:
        super().setUp()
        self.clock = SimulatedClock(1000.0)
        self.wire = Wire(self.clock, Random(1))

    def configuration(self, files: dict[str, str], **settings: bool) -> AgentConfiguration:
        """Return the configuration of an agent with these files and settings of TLS."""
        keys = {"bind_addr": "10.0.0.1", "data_dir": "/memory", "tls": {"internal_rpc": {**files, **settings}}}
        host = HostInfo(hostname=lambda: "n", interfaces=lambda: (), descriptors=lambda: 4096, environment={})
        return load(agent_flags([]), host=host, defaults=keys)

    def tls(self, certificate: tuple[Any, Any] = CLIENT, trusted: tuple[Any, Any] = CA) -> InternalTLS:
        """Return the TLS of an agent that verifies everything."""
        return InternalTLS(self.configuration(self.files(certificate, trusted), **VERIFIED))

    def host(
        self, address: str, tls: InternalTLS | None = None, options: dict[str, str] | None = None, **context: Any
    ) -> Host:
        """Start a host that listens for packets on all its addresses."""
        host = Host(self.wire.host(address, address), address, tls or self.tls(), options or {}, **context)
        interface = r"\:\:" if ":" in address else "0.0.0.0"
        host.port = self.successResultOf(host.network.datagrams(f"udp:{PORT}:interface={interface}", host))
        return host

    def send(self, sender: Host, receiver: Host, data: bytes = b"hello", seconds: float = 0.1) -> bool:
        """Send a packet, and return whether it arrives in time."""
        before = receiver.data.count(data)
        sender.transport.write(data, receiver.address)
        self.clock.advance(seconds)
        return receiver.data.count(data) > before
