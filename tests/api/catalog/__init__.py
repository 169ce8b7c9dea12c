"""Tests of L{txconsul.api.catalog}."""
