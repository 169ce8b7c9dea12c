"""Tests of L{txconsul.endpoints.mesh}."""
