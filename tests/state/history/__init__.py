"""Tests of L{txconsul.state.history}."""
