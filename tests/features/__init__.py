"""Tests of C{txconsul.features}."""
