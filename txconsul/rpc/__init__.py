"""The server port: calls between agents, Raft and snapshots."""
