"""
Connect to a server of another datacenter through one of several mesh gateways.

A gateway reads the server name (SNI) of the TLS handshake, and passes all bytes on. So a handshake that succeeds shows
that the whole route works, and nothing needs to be remembered about gateways that failed.

Source: docs/internals/wire/rpc.md, section 11.
"""

from __future__ import annotations

from collections.abc import Sequence

from OpenSSL import SSL
from twisted.internet.defer import Deferred, fail
from twisted.internet.error import ConnectionClosed
from twisted.internet.interfaces import IHandshakeListener, IOpenSSLClientConnectionCreator, IProtocol, IProtocolFactory
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.dial_errors import dial_error
from txconsul.net.dialing import DialTarget, factory_for
from txconsul.net.lookups import names_of_members
from txconsul.net.protocol_switch import ProtocolSwitch
from txconsul.net.tls.errors import tls_connection, tls_error
from txconsul.net.tls.names import has_name
from txconsul.net.tls.transport import TLSTransport
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.throttled_log import ThrottledLog
from txconsul.transports.context import MutualTLS, ServerName, TransportContext

#: Seconds after which the next gateway is tried too, while the earlier ones have neither succeeded nor failed. The ping
#: of a suspected server gives up after two seconds, and must get past several silent gateways before.
NEXT_GATEWAY_SECONDS = 0.25
#: Seconds for all attempts together.
DIAL_SECONDS = 15.0
#: In place of a node's name: any server of the datacenter.
ANY_SERVER = "*"


class NoRoute(Unavailable):
    """No gateway leads to the server. The text has the reason for each."""


class GatewayDialer:
    """Opens connections with mutual TLS to the server ports of other datacenters."""

    def __init__(self, below: INetwork, context: TransportContext) -> None:
        """@raise ValueError: the server has no certificate or no CA."""
        self.below = below
        self.log = ThrottledLog(below.clock, "txconsul.transports")
        self._context = context
        self._tls = context.tls.mutual("servers")

    def dial(self, server: ServerName, alpn: bytes, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """
        Connect a protocol, once the server's certificate is verified.

        @return: a Deferred that can be cancelled. It fails with L{NoRoute}.
        """
        name = self._context.tls.server_name(server.datacenter)
        if server.node != ANY_SERVER:
            name = f"{server.node}.{name}"
        if not (name.isascii() and name.isprintable() and len(name) <= 253):
            return fail(NoRoute(f"{name!a} cannot be the name in a server's certificate"))
        gateways = self._context.gateways_to(server.datacenter)
        if not gateways:
            return fail(NoRoute(f"no healthy mesh gateway with consul-wan-federation=1 is known for {name}"))
        return _Dialing(self, _ClientTLS(self._tls, name, alpn), gateways, factory).start()


@implementer(IOpenSSLClientConnectionCreator)
class _ClientTLS:
    """The TLS of connections to one server, for one protocol."""

    def __init__(self, mutual: MutualTLS, name: str, alpn: bytes) -> None:
        self.name = name
        self._mutual = mutual
        self._alpn = alpn

    def clientConnectionForTLS(self, tlsProtocol: object) -> SSL.Connection:
        connection = self._mutual.clientConnectionForTLS(tlsProtocol)
        connection.set_tlsext_host_name(self.name.encode())
        connection.set_alpn_protos([self._alpn])
        return connection

    def problem(self, connection: SSL.Connection) -> str:
        """Why a connection is refused after its handshake; empty if it is accepted."""
        if not has_name(connection.get_peer_certificate(), self.name):
            return f"tls: failed to verify certificate: x509: certificate is not valid for {self.name}"
        if connection.get_alpn_proto_negotiated() != self._alpn:
            return f"the server does not accept {self._alpn.decode()}"
        return ""


class _Dialing:
    """The attempts for one connection. The first that succeeds ends the others."""

    def __init__(
        self, dialer: GatewayDialer, tls: _ClientTLS, gateways: Sequence[tuple[str, int]], factory: IProtocolFactory
    ) -> None:
        self._below = dialer.below
        self._log = dialer.log
        self._tls = tls
        self._untried = [DialTarget(host, port) for host, port in gateways]
        self._factory = factory
        self._attempts: dict[_Attempt, None] = {}
        self._problems: list[str] = []
        self._next = Alarm(self._below.clock, self._try_next)
        self._timeout = Alarm(self._below.clock, self._on_timeout)
        self._result: Deferred[IProtocol] = Deferred(self._on_cancelled)

    def start(self) -> Deferred[IProtocol]:
        result = self._result
        self._timeout.start(DIAL_SECONDS)
        self._try_next()
        return result

    def _try_next(self) -> None:
        if not self._untried:
            if not self._attempts:
                self._fail()
            return
        attempt = _Attempt(self, self._untried.pop(0), self._tls, self._log)
        self._attempts[attempt] = None
        self._next.start(NEXT_GATEWAY_SECONDS)
        attempt.connect(self._below)

    def on_verified(self, attempt: _Attempt) -> None:
        del self._attempts[attempt]
        protocol = self._factory.buildProtocol(attempt.transport.getPeer())
        if protocol is None:
            attempt.abort()
            self._fail()
            return
        result = self._end()
        attempt.hand_over(protocol)
        result.callback(protocol)

    def on_failed(self, attempt: _Attempt, problem: str) -> None:
        del self._attempts[attempt]
        self._problems.append(problem)
        self._try_next()

    def _on_cancelled(self, _: object) -> None:
        self._end()

    def _on_timeout(self) -> None:
        self._problems += [f"dial {attempt.gateway}: i/o timeout" for attempt in self._attempts]
        self._fail()

    def _fail(self) -> None:
        self._end().errback(NoRoute(f"no mesh gateway leads to {self._tls.name}: {'; '.join(self._problems)}"))

    def _end(self) -> Deferred[IProtocol]:
        """End all attempts, and the reference cycles. Return the Deferred of the result."""
        self._next.close()
        self._timeout.close()
        while self._attempts:
            self._attempts.popitem()[0].abort()
        result = self._result
        del self._result
        return result


@implementer(IHandshakeListener)
class _Attempt(ProtocolSwitch):
    """A connection through one gateway. It reports once to its L{_Dialing}, unless it is aborted."""

    def __init__(self, dialing: _Dialing, gateway: DialTarget, tls: _ClientTLS, log: ThrottledLog) -> None:
        self.gateway = gateway
        self._dialing: _Dialing | None = dialing
        self._tls = tls
        self._log = log
        self._connecting: Deferred[IProtocol] | None = None

    def connect(self, network: INetwork) -> None:
        factory = factory_for(lambda: TLSTransport(self._tls, self, is_client=True))  # type: ignore[type-var]
        with names_of_members():
            self._connecting = connecting = network.connect(self.gateway.description(), factory)
        connecting.addBoth(self._on_connected)

    def _on_connected(self, result: IProtocol | Failure) -> None:
        self._connecting = None
        if isinstance(result, Failure):
            problem = dial_error(result, str(self.gateway), self.gateway.host)
            self._fail(problem or f"dial {self.gateway}: {result.getErrorMessage()}")

    def handshakeCompleted(self) -> None:
        if problem := self._tls.problem(tls_connection(self.transport)):
            self._fail(f"{self.gateway}: {problem}")
            self.abort()
        elif self._dialing is not None:
            dialing, self._dialing = self._dialing, None
            dialing.on_verified(self)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        problem = tls_error(reason, self.transport)
        if self.inner is not None:
            if problem:  # in TLS 1.3, the other side checks our certificate after we have finished the handshake
                name = self._tls.name
                self._log.warn((name, "refusal"), "{name} refuses this server: {why}", name=name, why=problem)
            super().connectionLost(reason)
        elif problem is None and reason.check(ConnectionClosed):
            self._fail(f"{self.gateway}: closed by the gateway: it has no route to the server, or the server is down")
        else:
            self._fail(f"{self.gateway}: {problem or reason.getErrorMessage()}")

    def abort(self) -> None:
        self._dialing = None
        if self.transport is not None:
            self.transport.abortConnection()
        elif self._connecting is not None:
            self._connecting.cancel()

    def _fail(self, problem: str) -> None:
        dialing, self._dialing = self._dialing, None
        if dialing is not None:
            dialing.on_failed(self, problem)
