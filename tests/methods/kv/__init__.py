"""Tests of L{txconsul.methods.kv}."""
