"""Envoy's extensions in config entries."""
