"""The plugin. Every run of C{twist} may import this module, so it imports the networks only when they are used."""

from __future__ import annotations

from collections.abc import Mapping

from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.interfaces import INetwork, ITransportProvider
from txconsul.transports.context import TransportContext


@implementer(IPlugin, ITransportProvider)
class ProxyTransport:
    """Outgoing connections through an HTTP CONNECT or SOCKS5 proxy, with TLS from end to end."""

    name = "proxy"

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
        from txconsul.transports.proxy.network import make_network

        return make_network(options, below, context)
