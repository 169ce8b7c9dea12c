"""Add mutual TLS to the connections of a link."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast

from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IProtocol
from twisted.internet.protocol import Protocol
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.interfaces import INetwork
from txconsul.net.dialing import factory_for
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.system.reactor_types import IStreamTransport
from txconsul.transports.context import TransportContext
from txconsul.transports.framing.incoming import AcceptedConnection
from txconsul.transports.framing.link import FramedLink, HandshakeRefused
from txconsul.transports.tls.connection import HANDSHAKE_RECORD, INCOMPATIBLE, UNEXPECTED_MESSAGE, GossipConnection

#: Seconds between two checks whether the agent has its first certificate.
_CERTIFICATE_SECONDS = 0.1


class TLSLink(FramedLink):
    """
    @ivar accepts_plaintext: whether gossip without TLS is received too.
    @ivar sends_plaintext: whether gossip is sent without TLS.
    """

    metric_prefix = "memberlist.tls"

    def __init__(self, below: INetwork, context: TransportContext, options: Mapping[str, str]) -> None:
        """@raise ValueError: an option is invalid, or a certificate is missing."""
        self.accepts_plaintext = _parse_boolean(options, "accept_plaintext")
        self.sends_plaintext = _parse_boolean(options, "send_plaintext")
        if self.sends_plaintext and not self.accepts_plaintext:
            raise ValueError("send_plaintext=true needs accept_plaintext=true")
        super().__init__(below, context, options)
        self.tls = context.tls.mutual("servers" if context.link == "wan" else "datacenter")
        self.handshakes = context.metrics.counter("memberlist.tls.handshakes", network=context.link)
        self._handshakes = HandshakeQueue(self.clock)

    def accept(self, incoming: AcceptedConnection, first_byte: int) -> IProtocol:
        """Return the protocol for an accepted connection. Its first byte tells whether it has TLS."""
        if first_byte == HANDSHAKE_RECORD:
            return self._start_handshake(incoming) if self.tls.is_ready else incoming.refuse()
        if self.accepts_plaintext:
            return incoming.create_stream()
        self.report_refusal(incoming.host, INCOMPATIBLE)
        # The other side closes when it has read this. A close here could reset the connection before that.
        incoming.transport.write(UNEXPECTED_MESSAGE)
        return Protocol()

    def arrival_time(self, transport: IStreamTransport) -> float:
        return cast(GossipConnection, transport).received_at

    def _start_handshake(self, incoming: AcceptedConnection) -> GossipConnection:
        def on_established(_: None) -> None:
            self.handshakes.add()
            connection.attach(incoming.expect_greeting())

        def on_failed(reason: Failure) -> None:
            if reason.check(HandshakeRefused):
                self.report_refusal(incoming.host, reason.getErrorMessage())

        connection = GossipConnection(self.tls, self._handshakes, self.clock, is_client=False)
        connection.established.addCallbacks(on_established, on_failed)
        return connection

    async def _connect(self, description: str, protocol: Protocol) -> None:
        try:
            while not self.tls.is_ready:
                await deferLater(self.clock, _CERTIFICATE_SECONDS)
        except CancelledError:
            raise HandshakeRefused("this agent has no certificate yet") from None
        connection = GossipConnection(self.tls, self._handshakes, self.clock, is_client=True)
        try:
            await self.below.connect(description, factory_for(lambda: connection))
        except Exception:
            connection.established.addErrback(lambda _: None).cancel()
            raise
        await connection.established
        self.handshakes.add()
        connection.attach(protocol)


def _parse_boolean(options: Mapping[str, str], key: str) -> bool:
    value = options.get(key, "false")
    if value not in ("true", "false"):
        raise ValueError(f"{key} must be true or false, not {value!r}")
    return value == "true"
