"""Tests of C{txconsul.records.mesh}."""
