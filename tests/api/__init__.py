"""Tests of L{txconsul.api}."""
