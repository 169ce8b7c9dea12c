"""Tests of L{txconsul.api.ui}."""
