"""Tests of L{txconsul.state.schema}."""
