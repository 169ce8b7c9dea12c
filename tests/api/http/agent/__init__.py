"""Tests of L{txconsul.api.http.agent}."""
