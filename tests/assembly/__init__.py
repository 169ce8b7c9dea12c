"""Tests of C{txconsul.assembly}."""
