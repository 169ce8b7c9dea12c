"""The transport `websocket`. It has a module of its own, since only it needs Autobahn."""

import re

from txconsul.transports.endpoints import EndpointTransport


class WebSocketTransport(EndpointTransport):
    """Gossip and calls over WebSockets, without UDP."""

    name = "websocket"
    option_names = ["path"]

    def prepare(self, options, context, clock):
        # Agents load this plugin also when they use another transport.
        from txconsul_example.websocket import WebSockets

        path = options.get("path", "/")
        if not re.fullmatch(r"/[A-Za-z0-9/._~-]*", path):
            raise ValueError(f"path must look like /txconsul, not {path!r}")
        return WebSockets(path)


websocket = WebSocketTransport()
