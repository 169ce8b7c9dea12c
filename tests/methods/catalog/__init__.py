"""Tests of L{txconsul.methods.catalog}."""
