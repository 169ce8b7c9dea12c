"""Reads and writes of tokens, policies, roles and auth methods."""
