"""The transports that come with txconsul, and what all transports get from the agent."""

from txconsul.transports.context import TransportContext

__all__ = ["TransportContext"]
