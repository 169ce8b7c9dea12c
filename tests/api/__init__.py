"""Tests of C{txconsul.api}."""
