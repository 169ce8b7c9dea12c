"""Tests of L{txconsul.methods.mesh}."""
