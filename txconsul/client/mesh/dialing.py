"""Connections to an instance in the mesh."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from twisted.internet.defer import Deferred, execute
from twisted.internet.error import NoProtocol
from twisted.internet.interfaces import IAddress, IProtocol, IProtocolFactory, IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.mesh.lockout import Verification
from txconsul.client.mesh.transport import CheckedTransport, PeerCheck, SharedContextFactory
from txconsul.client.mesh.upstream_connections import CallerConnections
from txconsul.client.services import Instance
from txconsul.connect.ca.certificate_parsing import uris_of
from txconsul.errors import TxconsulError, Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.dialing import CannotDial, DialTarget, OutgoingTLS, TLSOptions, as_go_error, dial, factory_for


async def dial_instance(
    network: INetwork,
    connections: CallerConnections,
    credentials: MeshCredentials,
    instance: Instance,
    factory: IProtocolFactory,
    seconds: float,
) -> IProtocol:
    """
    Connect an application's protocol with mutual TLS, by Twisted's transport. The protocol is made only if the other
    side has proved to be the instance's service.

    @param connections: gets the connection, and closes it after a lockout.
    @raise CannotDial: it has not, or there is no connection.
    """
    assert credentials.outgoing is not None
    target = DialTarget(instance.address, instance.port)

    def verify(transport: CheckedTransport) -> None:
        _verify(credentials, instance, transport)
        transport.on_lost = connections.release
        connections.add(transport, Verification(transport.getHandle(), credentials.closing_mark))
        if not transport.is_usable:
            raise Unavailable("old roots were dropped during the handshake")

    check = _ServerCheck(verify, factory)
    wrapper = _DialingFactory(credentials.outgoing, factory, check, network.clock)

    def connect(target: DialTarget, wrapper: IProtocolFactory) -> Deferred[None]:
        connected: Deferred[IProtocol] = network.connect(target.description(), wrapper)
        return connected.addBoth(check.await_verdict)

    await _or_cannot_dial(dial(network, target, wrapper, seconds, connect), target)
    return await check.result


async def dial_for_proxy(
    network: INetwork, credentials: MeshCredentials, instance: Instance, protocol: IProtocol, seconds: float
) -> Verification:
    """
    Connect a protocol of the built-in proxy as L{dial_instance} does, but by the agent's faster transport.

    @raise CannotDial: as there.
    """
    assert credentials.outgoing is not None
    target = DialTarget(instance.address, instance.port, TLSOptions(credentials.outgoing, server_name=None))
    verifier = _ProxyVerifier(partial(_verify, credentials, instance), protocol)
    await _or_cannot_dial(dial(network, target, factory_for(lambda: verifier), seconds), target)
    await _or_cannot_dial(verifier.result, target)
    return Verification(verifier.transport.getHandle(), credentials.closing_mark)


def _verify(credentials: MeshCredentials, instance: Instance, transport: Any) -> None:
    """Abort a connection and raise an error, unless the other side is the instance's service."""
    try:
        uris = uris_of(transport.getPeerCertificate().to_cryptography())
        credentials.verify(uris, instance.service, instance.datacenter)
    except Exception:
        transport.abortConnection()
        raise


async def _or_cannot_dial(step: Deferred[Any], target: DialTarget) -> None:
    try:
        await step
    except CannotDial:
        raise
    except TxconsulError as error:
        raise CannotDial(f"dial {target}: {error}") from None


class _DialingFactory(SharedContextFactory):
    """Makes the transport of one connection, and starts and stops the application's factory."""

    def __init__(self, tls: OutgoingTLS, factory: IProtocolFactory, check: PeerCheck, clock: IReactorTime) -> None:
        super().__init__(tls.client(True, ()).creator(None), True, factory, clock)
        self._check = check
        self._reactor = clock

    def buildProtocol(self, addr: IAddress | None) -> CheckedTransport:
        return CheckedTransport(self, self._check, self._reactor, None)


class _ServerCheck(PeerCheck):
    """
    Verifies the server, and then connects the application's protocol.

    @ivar result: that protocol, or the application's error. It is set before a good verdict.
    """

    result: Deferred[IProtocol]

    def __init__(self, verify: Callable[[CheckedTransport], None], factory: IProtocolFactory) -> None:
        self._verify = verify
        self._factory = factory
        self._verdict: Deferred[None] = Deferred()

    def await_verdict(self, connected: IProtocol | Failure) -> Deferred[None] | Failure:
        """Return a Deferred that fires when the server is verified. To cancel it aborts the connection."""
        return connected if isinstance(connected, Failure) else self._verdict.addErrback(self._abort)

    def _abort(self, reason: Failure) -> Failure:
        self.transport.abortConnection()
        return reason

    def check(self) -> None:
        try:
            self._verify(self.transport)
        except Exception:
            self._verdict.errback()
            return
        self.result = execute(self._hand_over).addErrback(self._abort)
        self._verdict.callback(None)

    def _hand_over(self) -> IProtocol:
        protocol = self._factory.buildProtocol(self.transport.getPeer())
        if protocol is None:
            raise NoProtocol("the factory made no protocol")
        self.transport.hand_over(protocol)
        return protocol

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if not self._verdict.called:
            self._verdict.errback(as_go_error(reason, self.transport))


class _ProxyVerifier(Protocol):
    """Is connected after the handshake, and replaces itself with the proxy's protocol before any data arrives."""

    transport: Any
    result: Deferred[None]

    def __init__(self, verify: Callable[[object], None], protocol: IProtocol) -> None:
        self._verify = verify
        self._protocol = protocol

    def connectionMade(self) -> None:
        self.result = execute(self._hand_over)

    def _hand_over(self) -> None:
        self._verify(self.transport)
        self.transport.replace_protocol(self._protocol)
