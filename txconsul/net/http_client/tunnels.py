"""Twisted's connections through a proxy: HTTP with C{CONNECT}, or SOCKS5."""

from __future__ import annotations

from typing import NoReturn

from twisted.internet.defer import Deferred, fail
from twisted.internet.error import ConnectError, NoProtocol
from twisted.internet.interfaces import IProtocol, IProtocolFactory
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from txconsul.interfaces import INetwork
from txconsul.net.dial_errors import as_cancelled, dial_error
from txconsul.net.dialing import DialTarget, factory_for
from txconsul.net.http_client.proxy_handshake import ProxyHandshake, TunnelProxy, TunnelRefused
from txconsul.net.protocol_switch import ProtocolSwitch


class ProxyError(ConnectError):
    """
    A proxy has not opened a tunnel. The text names the proxy, and never has its password.

    @ivar problem: the text without the proxy.
    @ivar phrase: the reason phrase, or else the status, if an HTTP proxy has refused; otherwise empty.
    """

    def __init__(self, proxy: TunnelProxy, problem: str, phrase: str = "") -> None:
        super().__init__(string=f"proxy {proxy}: {problem}")
        self.problem = problem
        self.phrase = phrase

    def __str__(self) -> str:
        return str(self.args[0])


def open_tunnel(
    network: INetwork, proxy: TunnelProxy, host: str, port: int, factory: IProtocolFactory
) -> Deferred[IProtocol]:
    """
    Connect a protocol through a proxy. The peer address of its transport is that of the proxy.

    @param host: an address, or a name, which the proxy resolves.
    @return: a Deferred of the protocol, or failing with L{ProxyError}. It has no timeout; cancelling it closes the
        connection.
    """
    try:
        tunnel = _Tunnel(proxy, ProxyHandshake(proxy, host, port), factory)
    except TunnelRefused as error:
        return fail(ProxyError(proxy, *error.args))
    address = DialTarget(proxy.host, proxy.port)

    def raise_unreachable(reason: Failure) -> NoReturn:
        why = dial_error(reason, str(address), proxy.host)
        if why is None:
            reason.raiseException()
        raise ProxyError(proxy, why)

    connecting: Deferred[IProtocol] = network.connect(address.description(), factory_for(lambda: tunnel))
    return connecting.addErrback(as_cancelled).addCallbacks(lambda _: tunnel.opened, raise_unreachable)


class _Tunnel(ProtocolSwitch):
    """
    Runs the handshake with a proxy, then hands the connection over.

    @ivar opened: fires with the protocol inside.
    """

    def __init__(self, proxy: TunnelProxy, handshake: ProxyHandshake, factory: IProtocolFactory) -> None:
        self.opened: Deferred[IProtocol] = Deferred(lambda _: self.transport.abortConnection())
        self._proxy = proxy
        self._factory = factory
        self._handshake = handshake

    def connectionMade(self) -> None:
        self._handshake.start(self.transport.write)

    def dataReceived(self, data: bytes) -> None:
        if self.inner is not None:
            self.inner.dataReceived(data)  # looked up each time: that protocol may hand the connection over in turn
        elif not self.opened.called:  # otherwise the connection is being aborted
            self._continue_opening(data)

    def _continue_opening(self, data: bytes) -> None:
        try:
            if not self._handshake.feed(data):
                return
            protocol = self._factory.buildProtocol(self.transport.getPeer())
            if protocol is None:
                raise NoProtocol("the factory made no protocol")
            self.inner = protocol
            protocol.makeConnection(self.transport)
        except Exception as error:  # also of the protocol inside: the caller gets it, as from Twisted's endpoints
            self.transport.abortConnection()
            self.opened.errback(ProxyError(self._proxy, *error.args) if isinstance(error, TunnelRefused) else None)
            return
        early_data, self._handshake.unread = self._handshake.unread, b""
        if not self.opened.called:  # the protocol may have cancelled it
            self.opened.callback(protocol)
        if early_data and not self.transport.disconnecting:
            protocol.dataReceived(early_data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._handshake.close()
        if not self.opened.called:
            self.opened.errback(ProxyError(self._proxy, "the connection was closed before the tunnel was open"))
        super().connectionLost(reason)
