"""Tests of L{txconsul.state.catalog}."""
