"""
Types for transports and reactors. Each combines several of Twisted's interfaces, which an annotation cannot do.

Twisted's own classes have these methods, but do not declare these interfaces. So do not test them with C{providedBy}.
"""

from __future__ import annotations

from twisted.internet.interfaces import (
    IConsumer,
    IPushProducer,
    IReactorCore,
    IReactorFDSet,
    IReactorFromThreads,
    IReactorTime,
    ITransport,
)
from zope.interface import Attribute

from txconsul.system.reactors import avoid_select_reactor


class IStreamTransport(ITransport, IConsumer, IPushProducer):
    """The transport that a protocol gets from an C{INetwork}: TCP or a unix socket, with or without TLS."""

    disconnecting: bool = Attribute("Whether the connection is being closed.")

    def abortConnection() -> None:
        """Close the connection at once; unsent data is lost."""

    def loseWriteConnection() -> None:
        """Stop sending after what was written, and continue receiving."""


class IReactor(IReactorCore, IReactorTime, IReactorFDSet, IReactorFromThreads):
    """A reactor that serves sockets and can be stopped. Code that only needs time takes an L{IReactorTime}."""


def global_reactor() -> IReactor:
    """Return the reactor of this process, installing one if needed. Only entry points call this."""
    avoid_select_reactor()
    from twisted.internet import reactor

    return reactor  # type: ignore[return-value]  # this module replaces itself with the reactor
