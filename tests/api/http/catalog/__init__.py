"""Tests of L{txconsul.api.http.catalog}."""
