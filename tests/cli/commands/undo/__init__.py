"""Tests of C{txconsul undo}."""
