"""Tests of L{txconsul.api.methods.catalog}."""
