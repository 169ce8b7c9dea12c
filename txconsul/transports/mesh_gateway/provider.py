"""The plugin. Every run of C{twist} may import this module, so it imports the networks only when they are used."""

from __future__ import annotations

from collections.abc import Mapping

from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.interfaces import INetwork, ITransportProvider
from txconsul.transports.context import TransportContext
from txconsul.transports.providers import refuse_unknown_options


@implementer(IPlugin, ITransportProvider)
class MeshGatewayTransport:
    """Gossip and calls between datacenters through mesh gateways, with TLS from end to end."""

    name = "mesh-gateway"

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
        from txconsul.transports.mesh_gateway.dialing import GatewayDialer
        from txconsul.transports.mesh_gateway.networks import CallsThroughGateways, GossipThroughGateways

        refuse_unknown_options(options)
        if context.link != "wan":
            raise ValueError("it is only for the link wan")
        dialer = GatewayDialer(below, context)
        if context.traffic == "gossip":
            return GossipThroughGateways(below, dialer, context.datacenter)
        return CallsThroughGateways(below, dialer)
