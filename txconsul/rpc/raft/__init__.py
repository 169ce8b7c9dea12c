"""Raft's messages on the server port."""
