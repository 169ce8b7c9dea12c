"""Tests of L{txconsul.api.methods.agent}."""
