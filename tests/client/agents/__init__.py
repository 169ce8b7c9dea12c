"""Tests of C{txconsul.client.agents}."""
