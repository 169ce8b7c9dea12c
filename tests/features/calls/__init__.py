"""Tests of L{txconsul.features.calls}."""
