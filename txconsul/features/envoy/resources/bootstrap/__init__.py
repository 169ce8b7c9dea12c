"""Envoy's bootstrap configuration: what it needs before it connects to an agent."""
