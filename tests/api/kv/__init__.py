"""Tests of L{txconsul.api.kv}."""
