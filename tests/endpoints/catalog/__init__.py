"""Tests of L{txconsul.endpoints.catalog}."""
