"""Tests of L{txconsul.methods.agent}."""
