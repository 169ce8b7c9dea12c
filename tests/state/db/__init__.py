"""Tests of L{txconsul.state.db}."""
