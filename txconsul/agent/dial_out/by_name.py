"""A network that reaches the servers of closed datacenters by their names, and dials no address."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IProtocolFactory
from twisted.python.components import proxyForInterface

from txconsul.agent.dial_out.targets import LinkTarget
from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import parse_description
from txconsul.language.host_port import join_address


class NetworkByName(proxyForInterface(INetwork)):  # type: ignore[misc]
    """Connects through control connections. All else is done by the original network."""

    def __init__(
        self,
        original: INetwork,
        connect: Callable[[LinkTarget, IProtocol], Coroutine[Any, Any, None]],
        server_at: Callable[[str], LinkTarget],
    ) -> None:
        """
        Wrap a network, and reach its servers by name.

        @param server_at: returns the server that is meant by a C{host:port}.
        """
        self.original = original
        self._connect = connect
        self._server_at = server_at

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """See L{INetwork}."""
        _, _, named = parse_description(description)
        server = self._server_at(join_address(named["host"], int(named["port"])))
        protocol = factory.buildProtocol(None)  # type: ignore[arg-type]  # it has no address
        assert protocol is not None
        return Deferred.fromCoroutine(self._connect(server, protocol)).addCallback(lambda _: protocol)
