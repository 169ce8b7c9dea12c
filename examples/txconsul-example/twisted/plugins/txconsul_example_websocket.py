"""The transport `websocket`. It has a module of its own, since only it needs Autobahn."""

import re

from twisted.plugin import IPlugin
from zope.interface import alsoProvides, implementer

from txconsul.interfaces import ISinglePortNetwork, ITransportProvider


@implementer(IPlugin, ITransportProvider)
class WebSocketTransport:
    """Gossip and calls over WebSockets, without UDP."""

    name = "websocket"

    def network(self, options, below, context):
        # Agents load this plugin also when they use another transport.
        from txconsul_example.websocket import WebSocketNetwork

        from txconsul.transports.framing import FramedNetwork

        if context.link == "clients":
            raise ValueError("it is for links between agents")
        if unknown := options.keys() - {"path"}:
            raise ValueError(f"unknown option {min(unknown)!r}")
        path = options.get("path", "/")
        if not re.fullmatch(r"/[A-Za-z0-9/._~-]*", path):
            raise ValueError(f"path must look like /txconsul, not {path!r}")
        network = FramedNetwork(WebSocketNetwork(below, path), context)
        if (context.link, context.traffic) == ("wan", "gossip"):
            alsoProvides(network, ISinglePortNetwork)
        return network


websocket = WebSocketTransport()
