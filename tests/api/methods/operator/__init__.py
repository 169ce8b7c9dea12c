"""Tests of L{txconsul.api.methods.operator}."""
