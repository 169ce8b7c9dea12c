"""Tests of L{txconsul.endpoints.agent}."""
