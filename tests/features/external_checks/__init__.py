"""Checks of nodes without an agent."""
