"""Tests of L{txconsul.api.methods.mesh}."""
