"""Tests of L{txconsul.api.http.kv}."""
