"""Tests of L{txconsul.state.kv}."""
