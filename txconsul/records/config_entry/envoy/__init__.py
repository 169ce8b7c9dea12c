"""Envoy's extensions and limits in config entries."""
