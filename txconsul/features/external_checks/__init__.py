"""Runs the checks of nodes without an agent. It is loaded only with C{external_checks.enabled}."""
