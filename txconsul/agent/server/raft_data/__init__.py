"""Makes sure that the Raft data of a server belongs together, and to this server."""
