"""Tests of L{txconsul.ui}."""
