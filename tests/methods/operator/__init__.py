"""Tests of L{txconsul.methods.operator}."""
