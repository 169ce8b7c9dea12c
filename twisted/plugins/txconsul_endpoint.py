"""
The endpoint strings that begin with C{consul:} and C{mesh:}. Every use of an endpoint string may import this module,
so it imports nothing of ours.
"""

from typing import Any

from twisted.internet.interfaces import IStreamClientEndpointStringParserWithReactor, IStreamServerEndpointStringParser
from twisted.plugin import IPlugin
from zope.interface import implementer


@implementer(IPlugin, IStreamClientEndpointStringParserWithReactor)
class _ServiceParser:
    prefix = "consul"

    def parseStreamClient(self, reactor: Any, *args: Any, **kwargs: Any) -> Any:
        """See L{txconsul.client.endpoint.of_description}."""
        from txconsul.client.endpoint import of_description

        return of_description(reactor, *args, **kwargs)


@implementer(IPlugin, IStreamClientEndpointStringParserWithReactor, IStreamServerEndpointStringParser)
class _MeshParser:
    prefix = "mesh"

    def parseStreamClient(self, reactor: Any, *args: Any, **kwargs: Any) -> Any:
        """See L{txconsul.client.mesh.client_endpoint.of_description}."""
        from txconsul.client.mesh.client_endpoint import of_description

        return of_description(reactor, *args, **kwargs)

    def parseStreamServer(self, reactor: Any, *args: Any, **kwargs: Any) -> Any:
        """See L{txconsul.client.mesh.server_endpoint.of_description}."""
        from txconsul.client.mesh.server_endpoint import of_description

        return of_description(reactor, *args, **kwargs)


consul = _ServiceParser()
mesh = _MeshParser()
