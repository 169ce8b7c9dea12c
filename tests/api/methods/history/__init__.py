"""Tests of C{txconsul.api.methods.history}."""
