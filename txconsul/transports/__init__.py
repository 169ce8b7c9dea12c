"""The transports that come with txconsul, and what all transports get from the agent."""

from txconsul.transports.context import AgentIdentity, AgentTLS, MutualTLS, ServerName, TransportContext

__all__ = ["AgentIdentity", "AgentTLS", "MutualTLS", "ServerName", "TransportContext"]
