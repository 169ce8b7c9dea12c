"""Tests of L{txconsul.api.mesh}."""
