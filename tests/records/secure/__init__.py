"""Tests of C{txconsul.records.secure}."""
