"""Reads and writes of nodes, services, checks and coordinates."""
