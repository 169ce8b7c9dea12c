"""Tests of L{txconsul.configuration}."""
