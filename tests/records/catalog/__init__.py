"""Tests of C{txconsul.records.catalog}."""
