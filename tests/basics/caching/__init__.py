"""The core of the agent's cache, without clock and network."""
