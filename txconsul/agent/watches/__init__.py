"""The watches of an agent's configuration, and their handlers."""
