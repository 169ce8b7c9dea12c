"""Tests of L{txconsul.endpoints.kv}."""
