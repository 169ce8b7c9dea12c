"""The network of the transport C{tls} for calls. They have the TLS of the server port, so it only requires that."""

from __future__ import annotations

from twisted.internet.defer import Deferred, fail
from twisted.internet.interfaces import IProtocol, IProtocolFactory
from twisted.python.components import proxyForInterface

from txconsul.errors import Unavailable
from txconsul.interfaces import INetwork
from txconsul.transports.context import TransportContext

_NEEDS_TLS = "calls would not be encrypted: set tls.internal_rpc.verify_outgoing"


class CallsOverTLS(proxyForInterface(INetwork, "_below")):  # type: ignore[misc]
    """The default network, but it opens no connection while the agent does not use TLS for calls."""

    def __init__(self, below: INetwork, context: TransportContext) -> None:
        """@raise ValueError: the agent does not use TLS for calls."""
        self._below = below
        self._context = context
        if not self._has_tls():
            raise ValueError(_NEEDS_TLS)

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """See L{INetwork}. A reload may have turned TLS off."""
        if not self._has_tls():
            return fail(Unavailable(_NEEDS_TLS))
        connecting: Deferred[IProtocol] = self._below.connect(description, factory)
        return connecting

    def _has_tls(self) -> bool:
        return self._context.tls.outgoing(self._context.datacenter) is not None
