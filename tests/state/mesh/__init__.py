"""Tests of L{txconsul.state.mesh}."""
