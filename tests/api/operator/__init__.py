"""Tests of L{txconsul.api.operator}."""
