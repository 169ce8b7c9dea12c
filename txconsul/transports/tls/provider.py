"""The provider of the transport C{tls}. Every run of C{twist} may import this module, so it imports little."""

from __future__ import annotations

from collections.abc import Mapping

from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.interfaces import INetwork, ITransportProvider
from txconsul.transports.context import TransportContext
from txconsul.transports.providers import refuse_unknown_options


@implementer(IPlugin, ITransportProvider)
class TLSProvider:
    """Gossip over mutual TLS with the agents' certificates, without UDP."""

    name = "tls"

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
        from txconsul.transports.tls.calls import CallsOverTLS
        from txconsul.transports.tls.network import OPTIONS, GossipOverTLS

        refuse_unknown_options(options, OPTIONS)
        if context.traffic == "gossip":
            return GossipOverTLS(below, context, options)
        if context.traffic != "calls":
            raise ValueError("it is for links between agents; for clients, use ports.https and ports.grpc_tls")
        if context.link == "rpc" and options:
            raise ValueError("its options are for gossip, which this link does not carry")
        return CallsOverTLS(below, context)
