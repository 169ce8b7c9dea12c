"""Runs the checks of nodes without an agent. Without C{external_checks.enabled}, only C{feature} is loaded."""
