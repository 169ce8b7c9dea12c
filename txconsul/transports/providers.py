"""
The providers of the built-in transports. Every run of C{twist} may import this module, so each imports its network only
when it is used.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.interfaces import INetwork, ITransportProvider
from txconsul.transports.context import TransportContext


def refuse_unknown_options(options: Mapping[str, str], known: Collection[str] = ()) -> None:
    """@raise ValueError: an option is not among the known ones."""
    for key in options:
        if key not in known:
            raise ValueError(f"unknown option {key!r}; it has {', '.join(known) or 'none'}")


@implementer(IPlugin, ITransportProvider)
class DirectTransport:
    """The agent's own sockets; the default."""

    name = "direct"

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
        refuse_unknown_options(options)
        return below


@implementer(IPlugin, ITransportProvider)
class TwistedTransport:
    """Twisted's own transports, on any reactor."""

    name = "twisted"

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
        from twisted.internet.interfaces import IReactorSocket

        from txconsul.transports.twisted_network import TwistedNetwork

        refuse_unknown_options(options)
        # The clock of a simulated network has no sockets.
        return TwistedNetwork(below) if IReactorSocket.providedBy(below.clock) else below
