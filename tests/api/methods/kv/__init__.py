"""Tests of L{txconsul.api.methods.kv}."""
