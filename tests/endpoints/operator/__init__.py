"""Tests of L{txconsul.endpoints.operator}."""
