"""Tests of L{txconsul.api.agent}."""
