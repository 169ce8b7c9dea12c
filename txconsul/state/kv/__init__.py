"""Reads and writes of keys and sessions."""
