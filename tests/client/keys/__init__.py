"""Tests of C{txconsul.client.keys}."""
