"""Tests of L{txconsul.state.kv_events}."""
