"""The agent's cache of the servers' responses: a pure core without I/O, clock or randomness."""
