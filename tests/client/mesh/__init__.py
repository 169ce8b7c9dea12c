"""Tests of C{txconsul.client.mesh}."""
